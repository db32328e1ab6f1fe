#include "core/link_core.h"

#include <algorithm>

namespace dwcp {

bool SendCore::MayStage(uint64_t bytes) const {
  if (next_ - 1 - cumulative_ >= kOutstandingMax) return false;
  if (next_ == cumulative_ + 1) return true;
  return outstanding_bytes() + bytes <= std::min(window_bytes_, limit_bytes_) &&
         staged_bytes_ + bytes <= credit_bytes_;
}

uint64_t SendCore::Stage(uint64_t bytes, int stream) {
  DWCP_CHECK(next_ - 1 - cumulative_ < kOutstandingMax, "a new chunk has a free slot");
  const uint64_t seq = next_++;
  at(seq) = Slot{bytes, stream, State::kCarried, false};
  staged_bytes_ += bytes;
  return seq;
}

uint64_t SendCore::Reserve(uint64_t bytes, int stream) {
  const uint64_t seq = Stage(bytes, stream);
  at(seq).state = State::kBuilding;
  return seq;
}

void SendCore::Built(uint64_t seq, uint64_t bytes) {
  DWCP_CHECK(Is(seq, State::kBuilding), "a reserved chunk is built once");
  DWCP_CHECK(bytes <= at(seq).bytes, "a chunk fits its reservation");
  Slot& slot = at(seq);
  staged_bytes_ -= slot.bytes - bytes;
  slot.bytes = bytes;
  slot.state = State::kCarried;
}

void SendCore::Bind(uint64_t seq) {
  DWCP_CHECK(Is(seq, State::kBuilding), "a chunk is marked zero-copy before it is sent");
  at(seq).bound = true;
}

void SendCore::Ready(uint64_t seq, uint64_t bytes) {
  Built(seq, bytes);
  at(seq).state = State::kReady;
}

void SendCore::Carry(uint64_t seq, int stream) {
  DWCP_CHECK(Is(seq, State::kReady), "a stream takes only a ready chunk");
  at(seq).state = State::kCarried;
  at(seq).stream = stream;
}

uint64_t SendCore::PullReinjection(int stream) {
  if (reinject_count_ == 0) return 0;
  for (uint64_t seq = cumulative_ + 1; seq < next_; seq++) {
    Slot& slot = at(seq);
    if (slot.state != State::kReinject) continue;
    DWCP_CHECK(!slot.bound, "a chunk is not resent while its RDMA writes may be in flight");
    slot.state = State::kCarried;
    slot.stream = stream;
    reinject_count_--;
    return seq;
  }
  return 0;
}

uint32_t SendCore::StreamDown(int stream) {
  uint32_t count = 0;
  for (uint64_t seq = cumulative_ + 1; seq < next_; seq++) {
    Slot& slot = at(seq);
    if (slot.state != State::kCarried || slot.stream != stream) continue;
    slot.state = slot.bound ? State::kHeldBack : State::kReinject;
    if (!slot.bound) count++;
  }
  reinject_count_ += count;
  return count;
}

uint32_t SendCore::ReleaseHeldChunks(int stream) {
  uint32_t count = 0;
  for (uint64_t seq = cumulative_ + 1; seq < next_; seq++) {
    Slot& slot = at(seq);
    if (slot.state != State::kHeldBack || slot.stream != stream) continue;
    slot.state = State::kReinject;
    slot.bound = false;
    count++;
  }
  reinject_count_ += count;
  return count;
}

bool SendCore::HasHeldChunks(int stream) const {
  for (uint64_t seq = cumulative_ + 1; seq < next_; seq++) {
    const Slot& slot = slots_[seq % kOutstandingMax];
    if (slot.state == State::kHeldBack && slot.stream == stream) return true;
  }
  return false;
}

uint64_t SendCore::OutstandingBytesOn(int stream) const {
  uint64_t bytes = 0;
  for (uint64_t seq = cumulative_ + 1; seq < next_; seq++) {
    const Slot& slot = slots_[seq % kOutstandingMax];
    if (slot.stream == stream) bytes += slot.bytes;
  }
  return bytes;
}

bool SendCore::Release(uint64_t seq) {
  Slot& slot = at(seq);
  if (slot.state == State::kFree) return false;
  if (slot.state == State::kReinject) reinject_count_--;
  released_bytes_ += slot.bytes;
  slot = Slot{};
  return true;
}

Offer ReceiveCore::Evaluate(uint64_t seq, uint64_t bytes) const {
  if (seq == 0) return Offer::kImpossible;
  if (seq <= cumulative_) return Offer::kDuplicate;
  if (seq > cumulative_ + kOutstandingMax) return Offer::kImpossible;
  if (slots_[seq % kOutstandingMax].state != State::kAbsent) return Offer::kDuplicate;
  // Always accept the next chunk in sequence. Reject an out-of-order chunk if the total size of the
  // buffered chunks would exceed the receive window.
  if (seq != cumulative_ + 1 && beyond_bytes_ + bytes > window_bytes_) return Offer::kImpossible;
  return Offer::kNew;
}

Offer ReceiveCore::Offered(uint64_t seq, uint64_t bytes) {
  const Offer offer = Evaluate(seq, bytes);
  if (offer != Offer::kNew) return offer;
  slots_[seq % kOutstandingMax] = Slot{bytes, State::kClaimed};
  beyond_bytes_ += bytes;
  return Offer::kNew;
}

bool ReceiveCore::IsNewer(uint64_t page, uint64_t seq) const {
  DWCP_CHECK(page < versions_.size(), "a page lies in its region");
  return versions_[page] < seq && block_versions_[page / kBlockPages] < seq;
}

bool ReceiveCore::MayAdmit(uint64_t page, uint64_t seq) const {
  DWCP_CHECK(IsClaimed(seq), "only a claimed chunk writes pages");
  return IsNewer(page, seq);
}

bool ReceiveCore::AdmitPage(uint64_t page, uint64_t seq) {
  if (!MayAdmit(page, seq)) return false;
  versions_[page] = seq;
  return true;
}

bool ReceiveCore::AdmitBlock(uint64_t first, uint64_t seq) {
  DWCP_CHECK(first % kBlockPages == 0, "a block is aligned");
  for (uint64_t page = first; page < first + kBlockPages; page++) {
    if (!MayAdmit(page, seq)) return false;
  }
  block_versions_[first / kBlockPages] = seq;
  return true;
}

void ReceiveCore::MarkWritten(uint64_t seq) {
  DWCP_CHECK(seq > cumulative_ && seq <= cumulative_ + kOutstandingMax && IsClaimed(seq),
             "a claimed chunk is written only once");
  slots_[seq % kOutstandingMax].state = State::kWritten;
  highest_ = std::max(highest_, seq);
  while (slots_[(cumulative_ + 1) % kOutstandingMax].state == State::kWritten) {
    cumulative_++;
    const uint64_t bytes = slots_[cumulative_ % kOutstandingMax].bytes;
    written_bytes_ += bytes;
    beyond_bytes_ -= bytes;
    slots_[cumulative_ % kOutstandingMax] = Slot{};
  }
}

void ReceiveCore::Describe(AckState* ack) const {
  ack->cumulative = cumulative_;
  ack->credit_bytes = written_bytes_ + window_bytes_;
  const uint64_t beyond = highest_ > cumulative_ ? highest_ - cumulative_ : 0;
  ack->word_count = static_cast<uint32_t>((beyond + 63) / 64);
  for (uint32_t word = 0; word < ack->word_count; word++) ack->words[word] = 0;
  for (uint64_t i = 0; i < beyond; i++) {
    const Slot& slot = slots_[(cumulative_ + 1 + i) % kOutstandingMax];
    if (slot.state == State::kWritten) ack->words[i / 64] |= uint64_t{1} << (i % 64);
  }
}

}  // namespace dwcp
