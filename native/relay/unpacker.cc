#include "relay/unpacker.h"

#include "memory/page_kernels.h"

namespace dwcp::relay {
namespace {

constexpr char kDamaged[] = "the peer sent a damaged batch";
constexpr char kWindowExceeded[] = "the peer relay sent more than its window allows";

const uint8_t* Copy(FieldReader* from, size_t count, ByteQueue* out) {
  const uint8_t* bytes = from->Take(count);
  Require(from->complete(), kDamaged);
  out->Append(bytes, count);
  return bytes;
}

}  // namespace

Unpacker::Unpacker(ByteQueue* to_peer, PageCache* cache) : to_peer_(to_peer), cache_(cache) {
  BeginFrame(to_peer_, FrameKind::kHello, 1);
  to_peer_->Put<uint8_t>(cache != nullptr);
}

void Unpacker::OnOffer(const uint8_t* hashes, size_t bytes) {
  const size_t count = bytes / sizeof(ContentHash);
  Require(cache_ != nullptr && bytes % sizeof(ContentHash) == 0,
          "the peer relay sent an invalid cache query");
  Require((offered_.size() + count) * kPage <= 2 * kUndeliveredBytesMax, kWindowExceeded);
  BeginFrame(to_peer_, FrameKind::kHeld, count);
  for (size_t at = 0; at < bytes; at += sizeof(ContentHash)) {
    Offered& offered = offered_.emplace_back();
    std::memcpy(offered.hash.data(), hashes + at, sizeof(ContentHash));
    alignas(64) uint8_t page[kPage];
    if (cache_->Read(offered.hash, page)) offered.page.assign(page, page + kPage);
    to_peer_->Put<uint8_t>(!offered.page.empty());
  }
}

void Unpacker::OnBatch(const uint8_t* body, size_t bytes) {
  FieldReader in(body, bytes);
  Batch batch{in.Be64(), in.Be32(), in.Be32(), in.Be32(), static_cast<Codec>(in.U8()), {}};
  Require(in.complete() && !ended_ && batch.raw_bytes <= kBatchBytesMax, kDamaged);
  Require(batch.packed_bytes <= kFrameBytesMax, kDamaged);
  Require(batch.marks * kMarkBytes <= batch.packed_bytes, kDamaged);
  batch.body.assign(body + in.used(), body + bytes);
  waiting_bytes_ += batch.body.size();
  batches_.push_back(std::move(batch));
  Require(waiting_bytes_ <= 2 * kUndeliveredBytesMax, kWindowExceeded);
  Require(batches_.size() <= 2 * kUndeliveredBatchesMax, kWindowExceeded);
}

void Unpacker::OnEnd() {
  Require(!ended_, "the peer relay ended its stream twice");
  ended_ = true;
}

bool Unpacker::Deliver(uint64_t written_bytes, ByteQueue* out) {
  if (done_ || HasBarrierBeyond(written_bytes)) return false;
  if (batches_.empty()) {
    if (!ended_) return false;
    done_ = true;
  } else {
    Unpack(batches_.front(), out);
    waiting_bytes_ -= batches_.front().body.size();
    batches_.pop_front();
  }
  BeginFrame(to_peer_, FrameKind::kDelivered, 0);
  return true;
}

const uint8_t* Unpacker::Decompress(const Batch& batch) {
  const std::vector<uint8_t>& body = batch.body;
  if (batch.codec == Codec::kNone) {
    Require(body.size() == batch.packed_bytes, kDamaged);
    return body.data();
  }
  uint8_t* tail = decompressed_batch_.ReserveTail(kFrameBytesMax);
  Require(decompressor_.Decompress(batch.codec, body.data(), body.size(), tail, batch.packed_bytes),
          kDamaged);
  return tail;
}

void Unpacker::Unpack(const Batch& batch, ByteQueue* out) {
  FieldReader rest(Decompress(batch), batch.packed_bytes);
  FieldReader marks(rest.Take(batch.marks * kMarkBytes), batch.marks * kMarkBytes);
  size_t made = 0;
  for (uint32_t index = 0; index < batch.marks; index++) {
    const uint32_t mark = marks.Be32();
    const size_t offset = mark / 2;
    Require(offset >= made && offset + kPage <= batch.raw_bytes, kDamaged);
    Copy(&rest, offset - made, out);
    if (mark % 2 == 1) {
      out->Append(kZeroPage, kPage);
    } else {
      UnpackOffered(&rest, out);
    }
    made = offset + kPage;
  }
  Copy(&rest, batch.raw_bytes - made, out);
  Require(rest.used() == batch.packed_bytes, kDamaged);
}

void Unpacker::UnpackOffered(FieldReader* rest, ByteQueue* out) {
  Require(!offered_.empty(), kDamaged);
  const Offered& offered = offered_.front();
  if (offered.page.empty()) {
    cache_->Keep(offered.hash, Copy(rest, kPage, out));
  } else {
    out->Append(offered.page.data(), kPage);
  }
  offered_.pop_front();
}

}  // namespace dwcp::relay
