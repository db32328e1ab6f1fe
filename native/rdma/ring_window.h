// Flow-control accounting for an RDMA ring buffer, independent of any device: offsets, free space,
// and validation of the peer's credits.
#pragma once
#include <algorithm>
#include <cstdint>

#include "rdma/ring_grant.h"

namespace dwcp {

// The writing side.
class RingWriter {
 public:
  // The number of the peer's posted receive requests that are reserved for flow-control credits.
  // Data never uses them.
  static constexpr uint64_t kReserved = 8;

  void Open(const RingGrant& peer) {
    ring_bytes_ = peer.ring_bytes;
    receives_ = receives_max_ = peer.receives;
  }
  // The largest contiguous write that may be posted now.
  uint64_t WritableBytes() const {
    if (receives_ - messages_ <= kReserved) return 0;
    const uint64_t left = ring_bytes_ - (written_ - taken_);
    return std::min(left, ring_bytes_ - offset());
  }
  bool MayCredit() const { return receives_ > messages_; }
  uint64_t offset() const { return ring_bytes_ == 0 ? 0 : written_ % ring_bytes_; }
  uint64_t written() const { return written_; }
  uint64_t untaken() const { return written_ - taken_; }
  void RecordWrite(uint64_t bytes) {
    written_ += bytes;
    messages_++;
  }
  void Credited() { messages_++; }
  // Applies a flow-control credit from the peer. Returns false if its values are impossible.
  bool ApplyCredit(const RingCredit& credit) {
    if (credit.magic != RingCredit::kMagic) return false;
    if (credit.taken_bytes < taken_ || credit.taken_bytes > written_) return false;
    if (credit.receives < receives_ || credit.receives > messages_ + receives_max_) return false;
    taken_ = credit.taken_bytes;
    receives_ = credit.receives;
    return true;
  }

 private:
  uint64_t ring_bytes_ = 0;
  uint64_t receives_max_ = 0;
  uint64_t written_ = 0;   // a running total, like the three below
  uint64_t taken_ = 0;     // bytes read, by the peer's last credit
  uint64_t messages_ = 0;  // messages sent; each uses one receive
  uint64_t receives_ = 0;  // receives that the peer posted
};

// The reading side.
class RingReader {
 public:
  void Open(uint32_t ring_bytes, uint32_t receives) {
    ring_bytes_ = ring_bytes;
    receives_ = posted_ = credited_posted_ = receives;
  }
  // Records a write of `bytes` at `position` (its immediate value). Returns false if it is invalid.
  bool Arrived(uint64_t bytes, uint32_t position) {
    if (bytes == 0 || position != static_cast<uint32_t>(arrived_)) return false;
    if (bytes > ring_bytes_ - arrived_ % ring_bytes_) return false;
    if (arrived_ + bytes - taken_ > ring_bytes_) return false;
    arrived_ += bytes;
    return true;
  }
  uint64_t readable() const { return arrived_ - taken_; }
  // The readable bytes at offset(), up to the ring's end.
  uint64_t contiguous() const { return std::min(readable(), ring_bytes_ - offset()); }
  uint64_t offset() const { return taken_ % ring_bytes_; }
  void RecordRead(uint64_t bytes) { taken_ += bytes; }
  void Posted(uint64_t receives) { posted_ += receives; }
  // Whether to send the writer a flow-control credit. One is due once a quarter of the ring was
  // read, or a quarter of the receive requests were reposted, so that the writer never stalls.
  bool OwesCredit() const {
    return (taken_ - credited_taken_) * 4 >= ring_bytes_ ||
           (posted_ - credited_posted_) * 4 >= receives_;
  }
  RingCredit MakeCredit() {
    credited_taken_ = taken_;
    credited_posted_ = posted_;
    RingCredit credit;
    credit.taken_bytes = taken_;
    credit.receives = posted_;
    return credit;
  }

 private:
  uint64_t ring_bytes_ = 1;
  uint64_t receives_ = 0;
  uint64_t arrived_ = 0;
  uint64_t taken_ = 0, credited_taken_ = 0;
  uint64_t posted_ = 0, credited_posted_ = 0;
};

}  // namespace dwcp
