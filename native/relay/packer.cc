#include "relay/packer.h"

#include <chrono>
#include <utility>

#include "codec/entropy.h"
#include "codec/thread_time.h"
#include "relay/page_cache.h"

namespace dwcp::relay {
namespace {

// The peer's cache is queried only for a batch with at least this many pages. Smaller batches hold
// fresh guest writes, which are not cached and should not wait for a round trip.
constexpr size_t kOfferPagesMin = 8;
constexpr size_t kCompressBytesMin = 256;
constexpr size_t kUnwrittenBytesMax = 64 * 1024;
// Assume that at least this fraction of queued bytes crosses the link, because a run of cache hits
// may end at any time.
constexpr double kWireShareMin = 0.25;
constexpr double kWireShareWeight = 0.125;

}  // namespace

Packer::Packer(ByteQueue* to_peer, Savings* savings) : to_peer_(to_peer), savings_(savings) {
  CodecPolicy policy;
  policy.kind = CodecPolicy::Kind::kAdaptive;
  policy.peer_reads_chains = false;
  pace_.chooser().SetPolicy(policy);
}

bool Packer::HasCapacity() const {
  const uint64_t unsent_bytes = waiting_bytes_ + open_.bytes.size();
  const double wire_bytes = sent_wire_bytes_ + unsent_bytes * std::max(kWireShareMin, wire_share_);
  // A batch that queries the peer's cache takes two round trips: hashes first, then data.
  const double trips = offers_ ? 2 : 1;
  return greeted_ && wire_bytes < trips * pace_.window_bytes() &&
         sent_raw_bytes_ + unsent_bytes < kUndeliveredBytesMax &&
         sent_.size() + waiting_.size() < kUndeliveredBatchesMax;
}

void Packer::AddBytes(const uint8_t* bytes, size_t count) {
  while (count > 0) {
    if (open_.bytes.size() == kBatchBytesMax) CloseBatch();
    const size_t taken = std::min(count, kBatchBytesMax - open_.bytes.size());
    open_.bytes.insert(open_.bytes.end(), bytes, bytes + taken);
    bytes += taken;
    count -= taken;
  }
}

void Packer::AddPage(const uint8_t* page, bool may_be_known) {
  if (open_.bytes.size() + kPage > kBatchBytesMax) CloseBatch();
  const auto offset = static_cast<uint32_t>(open_.bytes.size());
  if (IsZeroPage(page)) {
    open_.pages.push_back({offset, Page::kZero});
    savings_->zero_pages++;
  } else if (may_be_known && peer_caches_) {
    open_.pages.push_back({offset, Page::kOffered});
    open_.unanswered++;
  }
  AddBytes(page, kPage);
}

void Packer::AddBarrier(uint64_t written_bytes) {
  CloseBatch();
  open_.barrier = written_bytes;
}

void Packer::End() { ended_ = true; }

void Packer::CloseBatch() {
  if (open_.bytes.empty()) return;
  if (open_.unanswered > 0) Offer(&open_);
  offers_ = open_.unanswered > 0;
  waiting_bytes_ += open_.bytes.size();
  waiting_.push_back(std::exchange(open_, {}));
}

void Packer::Offer(Batch* batch) {
  std::vector<Page>& pages = batch->pages;
  const auto is_offered = [](const Page& page) { return page.state == Page::kOffered; };
  const bool waits_anyway = !waiting_.empty() && waiting_.back().unanswered >= kOfferPagesMin;
  if (batch->unanswered < kOfferPagesMin && !waits_anyway) {
    pages.erase(std::remove_if(pages.begin(), pages.end(), is_offered), pages.end());
    batch->unanswered = 0;
    return;
  }
  BeginFrame(to_peer_, FrameKind::kOffer, batch->unanswered * sizeof(ContentHash));
  for (const Page& page : pages) {
    if (!is_offered(page)) continue;
    const ContentHash hash = PageKey()->Hash(&batch->bytes[page.offset]);
    to_peer_->Append(hash.data(), hash.size());
  }
}

void Packer::Flush(uint64_t now_us) {
  if (!greeted_) return;
  CloseBatch();
  for (; !waiting_.empty() && waiting_.front().unanswered == 0; waiting_.pop_front()) {
    if (to_peer_->size() >= kUnwrittenBytesMax) break;
    waiting_bytes_ -= waiting_.front().bytes.size();
    Send(waiting_.front(), now_us);
  }
  was_full_ = !HasCapacity();
  if (!ended_ || end_sent_ || !waiting_.empty()) return;
  BeginFrame(to_peer_, FrameKind::kEnd, 0);
  sent_.push_back({0, 0, now_us});
  end_sent_ = true;
}

void Packer::Send(const Batch& batch, uint64_t now_us) {
  Pack(batch);
  const Codec codec = Compress();
  const ByteQueue& body = codec == Codec::kNone ? packed_ : compressed_;
  BeginFrame(to_peer_, FrameKind::kBatch, kBatchHeadBytes + body.size());
  to_peer_->Put(batch.barrier);
  to_peer_->Put<uint32_t>(batch.bytes.size());
  to_peer_->Put<uint32_t>(batch.pages.size());
  to_peer_->Put<uint32_t>(packed_.size());
  to_peer_->Put(static_cast<uint8_t>(codec));
  to_peer_->Append(body.data(), body.size());
  sent_.push_back({batch.bytes.size(), body.size(), now_us});
  sent_raw_bytes_ += batch.bytes.size();
  sent_wire_bytes_ += body.size();
  const double estimate_error_bytes = body.size() - wire_share_ * batch.bytes.size();
  wire_share_ += kWireShareWeight * estimate_error_bytes / kBatchBytesMax;
}

void Packer::Pack(const Batch& batch) {
  packed_.Clear();
  for (const Page& page : batch.pages) {
    packed_.Put<uint32_t>(page.offset * 2 + (page.state == Page::kZero));
  }
  size_t from = 0;
  for (const Page& page : batch.pages) {
    if (page.state == Page::kOffered) continue;
    packed_.Append(batch.bytes.data() + from, page.offset - from);
    from = page.offset + kPage;
  }
  packed_.Append(batch.bytes.data() + from, batch.bytes.size() - from);
}

Codec Packer::Compress() {
  if (packed_.size() < kCompressBytesMin || LooksRandom(packed_.data(), packed_.size())) {
    return Codec::kNone;
  }
  const CodecChoice choice = pace_.chooser().Next();
  if (choice.codec == Codec::kNone) return Codec::kNone;
  const auto began = std::chrono::steady_clock::now();
  const uint64_t began_cpu_us = ThreadUs();
  const size_t bytes = packed_.size();
  compressed_.Clear();
  uint8_t* tail = compressed_.ReserveTail(bytes);
  compressed_.Grow(compressor_.Compress(choice, packed_.data(), bytes, tail, bytes));
  const size_t encoded_bytes = compressed_.empty() ? bytes : compressed_.size();
  const auto took = std::chrono::steady_clock::now() - began;
  pace_.chooser().Encoded(choice, {bytes, encoded_bytes, ThreadUs() - began_cpu_us},
                          took / std::chrono::microseconds(1));
  return compressed_.empty() ? Codec::kNone : choice.codec;
}

void Packer::OnHello(bool peer_caches) {
  Require(!greeted_, "the peer relay sent a second hello frame");
  greeted_ = true;
  peer_caches_ = peer_caches;
  // Send an empty batch now, to measure the round-trip time before any queue builds up.
  waiting_.emplace_back();
}

void Packer::OnHeld(const uint8_t* answers, size_t count) {
  const auto batch = std::find_if(waiting_.begin(), waiting_.end(),
                                  [](const Batch& each) { return each.unanswered > 0; });
  Require(batch != waiting_.end() && batch->unanswered == count,
          "the peer relay answered a cache query that was not sent");
  batch->unanswered = 0;
  for (Page& page : batch->pages) {
    if (page.state != Page::kOffered || *answers++ == 0) continue;
    page.state = Page::kHeld;
    savings_->known_pages++;
  }
}

void Packer::OnDelivered(uint64_t now_us) {
  Require(!sent_.empty(), "the peer relay confirmed a batch that was never sent");
  const Sent sent = sent_.front();
  sent_.pop_front();
  sent_raw_bytes_ -= sent.raw_bytes;
  sent_wire_bytes_ -= sent.wire_bytes;
  pace_.Delivered(sent.wire_bytes, sent.at_us, now_us, was_full_);
}

}  // namespace dwcp::relay
