// Finds the memory pages in QEMU's migration stream and its multifd channels. Every byte, page or
// not, is passed in order to the compressor (`Packer`). A parsing mistake therefore only makes the
// output larger, and cannot corrupt the stream.
#pragma once
#include <algorithm>
#include <memory>

#include "qemu/multifd_parser.h"
#include "qemu/stream_format.h"
#include "qemu/stream_parser.h"
#include "relay/brake.h"
#include "relay/packer.h"

namespace dwcp::relay {

class PageFinder final : qemu::TokenSink {
 public:
  PageFinder(uint8_t first_byte, Packer* packer, Brake* brake) : packer_(packer), brake_(brake) {
    if (first_byte == qemu::kMultifdMagic >> 24) {
      parser_.reset(new qemu::MultifdParser(this));
    } else {
      auto* parser = new qemu::StreamParser(this);
      parser_.reset(parser);
      parser->ReadUntilPostcopy();
    }
  }

  void Feed(const uint8_t* bytes, size_t count) {
    unpassed_ = bytes;
    parser_->Feed(bytes, count);
    packer_->AddBytes(unpassed_, bytes + count - unpassed_);
  }

  // The stream ended, perhaps within a page.
  void Finish() {
    packer_->AddBytes(page_.data(), page_.size());
    page_.Clear();
  }

 private:
  void OnToken(const qemu::Token& token) override {
    using Kind = qemu::TokenKind;
    in_pages_ = token.kind == Kind::kPage || (token.kind == Kind::kMultifdPacket &&
                                              token.payload_bytes == token.normal_pages * kPage);
    if (token.kind == Kind::kRamSize) first_round_pages_ = token.value / kPage;
    if (token.kind == Kind::kSectionEnd || token.kind == Kind::kOpaque) {
      first_round_pages_ = 0;
      brake_->Release();
    }
    if (token.kind != Kind::kPage && token.kind != Kind::kZero) return;
    if (++pages_ > first_round_pages_) return;
    brake_->FirstRoundHasLeft((first_round_pages_ - pages_) * kPage);
  }

  void OnBytes(const uint8_t* bytes, size_t count) override {
    if (!in_pages_) return;
    packer_->AddBytes(unpassed_, bytes - unpassed_);
    unpassed_ = bytes + count;
    while (bytes < unpassed_) {
      const size_t taken = std::min<size_t>(unpassed_ - bytes, kPage - page_.size());
      page_.Append(bytes, taken);
      bytes += taken;
      if (page_.size() < kPage) return;
      // Query the cache only in the first round. Later rounds carry fresh writes, and a round trip
      // in the last one adds to the downtime.
      packer_->AddPage(page_.data(), pages_ <= first_round_pages_);
      page_.Clear();
    }
  }

  Packer* packer_;
  Brake* brake_;
  std::unique_ptr<qemu::TokenReader> parser_;
  const uint8_t* unpassed_ = nullptr;  // the first byte of this piece not yet given to the packer
  ByteQueue page_;
  bool in_pages_ = false;
  // The pages seen so far, and the pages in pre-copy's first round. Both stay 0 on a multifd
  // channel, which carries no information about rounds.
  uint64_t pages_ = 0, first_round_pages_ = 0;
};

}  // namespace dwcp::relay
