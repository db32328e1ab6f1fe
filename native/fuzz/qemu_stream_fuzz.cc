// libFuzzer target for the QEMU stream parsers. Any input, split in any way, must serialize from
// its tokens to the same bytes, and every token must be in bounds. See scripts/sanitize.mjs.
#include <algorithm>
#include <cstdlib>
#include <cstring>

#include "fuzz/fake_qemu.h"
#include "qemu/multifd/merger.h"
#include "qemu/multifd_parser.h"
#include "qemu/pages/stream_tap.h"
#include "qemu/stream_parser.h"
#include "qemu/stream_writer.h"

namespace {

void Require(bool holds) {
  if (!holds) abort();
}

// Checks each token before it serializes it.
class Checker final : public dwcp::qemu::TokenSink {
 public:
  void OnToken(const dwcp::qemu::Token& token) override {
    Require(left_ == 0 && !opaque_);
    if (token.kind == dwcp::qemu::TokenKind::kRamBlock) blocks_.push_back(token.value);
    const bool is_page = token.kind == dwcp::qemu::TokenKind::kZero ||
                         token.kind == dwcp::qemu::TokenKind::kPage ||
                         token.kind == dwcp::qemu::TokenKind::kXbzrle ||
                         token.kind == dwcp::qemu::TokenKind::kCompressed;
    if (is_page) {
      Require(token.block < blocks_.size() && token.offset % dwcp::qemu::kTargetPageBytes == 0);
      Require(token.offset + dwcp::qemu::kTargetPageBytes <= blocks_[token.block]);
    }
    opaque_ = token.kind == dwcp::qemu::TokenKind::kOpaque;
    left_ = token.payload_bytes;
    writer_.OnToken(token);
  }
  void OnBytes(const uint8_t* bytes, size_t count) override {
    Require(opaque_ || count <= left_);
    if (!opaque_) left_ -= count;
    writer_.OnBytes(bytes, count);
  }
  const std::vector<uint8_t>& bytes() { return writer_.bytes(); }

 private:
  dwcp::qemu::StreamWriter writer_;
  std::vector<uint64_t> blocks_;
  uint64_t left_ = 0;
  bool opaque_ = false;
};

template <typename Parser>
void RoundTrip(const uint8_t* data, size_t bytes, size_t piece_bytes) {
  Checker checker;
  Parser parser(&checker);
  for (size_t at = 0; at < bytes; at += piece_bytes) {
    parser.Feed(data + at, std::min(piece_bytes, bytes - at));
  }
  parser.Finish();
  Require(checker.bytes().size() == bytes);
  Require(bytes == 0 || std::memcmp(checker.bytes().data(), data, bytes) == 0);
}

void Tap(const uint8_t* data, size_t bytes, size_t piece_bytes,
         const std::vector<std::string>& block_names) {
  static const dwcp::PageDigester kDigester = dwcp::PageDigester::Random();
  dwcp::qemu::FedPages fed(kDigester, 1);
  dwcp::qemu::StreamTap tap(&fed, block_names);
  for (size_t at = 0; at < bytes; at += piece_bytes) {
    tap.Feed(data + at, std::min(piece_bytes, bytes - at));
  }
}

// Offers a packet's pieces to a merger, with zeros for their payload.
class PacketSink final : public dwcp::qemu::TokenSink {
 public:
  explicit PacketSink(dwcp::qemu::MultifdMerger* merger) : merger_(merger) {}
  void OnToken(const dwcp::qemu::Token& token) override {
    if (token.kind != dwcp::qemu::TokenKind::kMultifdPacket) return;
    auto plan = dwcp::qemu::PlanPacket(
        token, [] { return dwcp::PageQueue::Buffer(new uint8_t[dwcp::PageQueue::kBufferBytes]); });
    if (!plan) return;
    size_t planned_bytes = 0;
    for (const iovec& part : plan->payload) {
      std::memset(part.iov_base, 0, part.iov_len);
      planned_bytes += part.iov_len;
    }
    Require(planned_bytes == token.payload_bytes);
    for (dwcp::qemu::Piece& piece : plan->pieces) {
      merger_->Offer(0, std::move(piece));
      while (merger_->CanStep()) merger_->Step();
    }
  }
  void OnBytes(const uint8_t*, size_t) override {}

 private:
  dwcp::qemu::MultifdMerger* merger_;
};

struct MergedStream {
  // As the relay does, it waits for the channel's syncs at the end of the RAM.
  void FeedMain(const uint8_t* data, size_t bytes, size_t piece_bytes) {
    for (size_t at = 0; at < bytes; at += piece_bytes) {
      parser.Feed(data + at, std::min(piece_bytes, bytes - at));
      merger.OnFed();
      while (merger.awaits_last_pieces()) {
        merger.Offer(0, {});
        merger.Step();
      }
    }
  }

  Checker checker;
  dwcp::qemu::MultifdMerger merger{1, &parser, &checker};
  dwcp::qemu::StreamParser parser{&merger};
};

void MergeChannel(const uint8_t* data, size_t bytes) {
  const dwcp::qemu::StreamBuilder main(4096, /*has_flush=*/true);
  MergedStream merged;
  merged.FeedMain(main.out.bytes.data(), main.out.bytes.size(), 4096);
  PacketSink sink(&merged.merger);
  dwcp::qemu::MultifdParser(&sink).Feed(data, bytes);
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t bytes) {
  if (bytes == 0) return 0;
  const size_t piece_bytes = (data[0] & 0x7f) == 0 ? bytes : data[0] & 0x7f;
  const bool multifd = (data[0] & 0x80) != 0;
  if (multifd) {
    RoundTrip<dwcp::qemu::MultifdParser>(data + 1, bytes - 1, piece_bytes);
    MergeChannel(data + 1, bytes - 1);
  } else {
    RoundTrip<dwcp::qemu::StreamParser>(data + 1, bytes - 1, piece_bytes);
    MergedStream().FeedMain(data + 1, bytes - 1, piece_bytes);
    Tap(data + 1, bytes - 1, piece_bytes, {});
    Tap(data + 1, bytes - 1, piece_bytes, {"absent", "pc.ram", "pc.ram"});
  }
  return 0;
}
