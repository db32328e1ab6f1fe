// Flow control and reliability for one transfer: credit, acknowledgements, retransmission on
// another stream ("re-injection"), and the order in which pages are written. The classes
// are pure: no socket, thread or clock, and no allocation after construction. The engine and the
// simulator run the same code.
#pragma once
#include <array>
#include <cstdint>

#include "core/bounds.h"
#include "core/check.h"
#include "memory/page_table.h"

namespace dwcp {

// A cumulative acknowledgement plus selective ones: bit i stands for sequence cumulative + 1 + i.
struct AckState {
  uint64_t cumulative = 0;
  uint64_t credit_bytes = 0;
  uint16_t refused = 0;  // modulo 2^16: pages so far whose base or content was missing
  uint32_t word_count = 0;
  std::array<uint64_t, kOutstandingMax / 64> words{};
};

class SendCore {
 public:
  explicit SendCore(uint64_t window_bytes) : window_bytes_(window_bytes) {}

  // Whether the window and credit allow a new chunk of this size. One chunk is always allowed when
  // none is outstanding, so a window smaller than a chunk, or lost credit, cannot cause a deadlock.
  bool MayStage(uint64_t bytes) const;
  // Assigns the next sequence number to a chunk that `stream` is about to send.
  uint64_t Stage(uint64_t bytes, int stream);
  // Like Stage, for a chunk of at most `bytes` that is not built yet. The sequence number is
  // assigned before any page is read, because the same page may be read again for the next chunk.
  // An acknowledgement of the chunk is a protocol error until Built gives its final size.
  uint64_t Reserve(uint64_t bytes, int stream);
  void Built(uint64_t seq, uint64_t bytes);
  // Marks a chunk whose pages are sent by zero-copy RDMA writes. These may still be in flight after
  // its stream fails, so the chunk is not resent until the peer has destroyed the queue pair.
  void Bind(uint64_t seq);
  // Records the final size of a chunk that was encoded in advance, before any stream asked for it
  // (use it instead of Built). Carry later assigns the stream that sends it. An acknowledgement of
  // the chunk before then is a protocol error.
  void Ready(uint64_t seq, uint64_t bytes);
  void Carry(uint64_t seq, int stream);
  bool has_credit() const { return credit_bytes_ > 0; }
  // Limits the unacknowledged bytes further than the peer's credit does.
  void LimitOutstanding(uint64_t bytes) { limit_bytes_ = bytes; }
  // Reassigns a chunk of a failed stream to `stream`. Returns its sequence, or 0 if there is none.
  uint64_t PullReinjection(int stream);
  bool has_reinjection() const { return reinject_count_ > 0; }
  // Queues a failed stream's unacknowledged chunks for retransmission, except those marked by Bind.
  // Returns how many were queued.
  uint32_t StreamDown(int stream);
  // Call once a failed RDMA stream can no longer write to the peer's memory. Queues its zero-copy
  // chunks for retransmission, and returns their number.
  uint32_t ReleaseHeldChunks(int stream);
  // Whether this failed stream has zero-copy chunks that may not be resent until ReleaseHeldChunks
  // is called.
  bool HasHeldChunks(int stream) const;
  // Applies an acknowledgement, and calls `released` exactly once for each newly acknowledged
  // sequence. Returns false, a protocol error, if it covers a chunk that was never sent.
  template <typename OnRelease>
  bool Acked(const AckState& ack, OnRelease released);

  uint64_t cumulative() const { return cumulative_; }
  uint64_t next() const { return next_; }
  uint64_t outstanding_bytes() const { return staged_bytes_ - released_bytes_; }
  // The part of those that `stream` is building or has taken.
  uint64_t OutstandingBytesOn(int stream) const;

 private:
  enum class State : uint8_t { kFree, kBuilding, kReady, kCarried, kHeldBack, kReinject };
  struct Slot {
    uint64_t bytes = 0;
    int stream = -1;
    State state = State::kFree;
    bool bound = false;
  };

  Slot& at(uint64_t seq) { return slots_[seq % kOutstandingMax]; }
  bool Is(uint64_t seq, State state) {
    return seq > cumulative_ && seq < next_ && at(seq).state == state;
  }
  bool Unsent(uint64_t seq) {
    return at(seq).state == State::kBuilding || at(seq).state == State::kReady;
  }
  bool Release(uint64_t seq);

  uint64_t window_bytes_;
  uint64_t limit_bytes_ = ~uint64_t{0};
  uint64_t credit_bytes_ = 0;
  uint64_t cumulative_ = 0;
  uint64_t next_ = 1;
  uint64_t staged_bytes_ = 0;
  uint64_t released_bytes_ = 0;
  uint32_t reinject_count_ = 0;
  std::array<Slot, kOutstandingMax> slots_{};
};

enum class Offer { kNew, kDuplicate, kImpossible };

class ReceiveCore {
 public:
  static constexpr uint64_t kBlockPages = 512;

  // `page_count` is 0 for a byte stream.
  ReceiveCore(uint64_t window_bytes, uint64_t page_count)
      : window_bytes_(window_bytes),
        versions_(page_count),
        block_versions_(page_count / kBlockPages + 1) {}

  // Call when a verified chunk arrives. kNew claims the sequence, and the caller must then write
  // the chunk. A chunk beyond the granted credit is kImpossible, so a peer cannot make this host
  // buffer more than the window.
  Offer Offered(uint64_t seq, uint64_t bytes);
  // What Offered would answer, without claiming the sequence.
  Offer Evaluate(uint64_t seq, uint64_t bytes) const;
  // MayAdmit for a chunk that is still arriving, and so has not claimed its sequence.
  bool IsNewer(uint64_t page, uint64_t seq) const;
  // Whether chunk `seq` has a newer version of the page than the one written so far. Unlike
  // AdmitPage, it records nothing.
  bool MayAdmit(uint64_t page, uint64_t seq) const;
  // Records `seq` as the page's version and returns true, unless the page already has this version
  // or a newer one. The caller writes the page only on true.
  bool AdmitPage(uint64_t page, uint64_t seq);
  // AdmitPage for all pages of the block that starts at `first`, or else for none. It needs no
  // memory for each page, so the unused RAM of a large VM costs none.
  bool AdmitBlock(uint64_t first, uint64_t seq);
  // See PageTable::ExpectWrites.
  void ExpectWrites(uint64_t first, uint64_t end) { versions_.ExpectWrites(first, end); }
  // Call once the chunk is written. It is then acknowledged, and its credit is returned.
  void MarkWritten(uint64_t seq);
  // Whether chunk `seq` has already been received: it is written, or is being written.
  bool Holds(uint64_t seq) const {
    return seq <= cumulative_ || (seq <= cumulative_ + kOutstandingMax &&
                                  slots_[seq % kOutstandingMax].state != State::kAbsent);
  }
  void Describe(AckState* ack) const;
  uint64_t cumulative() const { return cumulative_; }

 private:
  enum class State : uint8_t { kAbsent, kClaimed, kWritten };
  struct Slot {
    uint64_t bytes = 0;
    State state = State::kAbsent;
  };

  bool IsClaimed(uint64_t seq) const {
    return slots_[seq % kOutstandingMax].state == State::kClaimed;
  }

  uint64_t window_bytes_;
  uint64_t cumulative_ = 0;
  uint64_t written_bytes_ = 0;
  uint64_t beyond_bytes_ = 0;  // bytes of chunks beyond the cumulative acknowledgement
  uint64_t highest_ = 0;
  std::array<Slot, kOutstandingMax> slots_{};
  // A page's version is the higher of its own and its block's.
  PageTable<uint64_t> versions_, block_versions_;
};

template <typename OnRelease>
bool SendCore::Acked(const AckState& ack, OnRelease released) {
  if (ack.cumulative >= next_) return false;
  for (uint64_t seq = cumulative_ + 1; seq <= ack.cumulative; seq++) {
    if (Unsent(seq)) return false;
  }
  for (uint32_t word = 0; word < ack.word_count; word++) {
    for (uint64_t rest = ack.words[word]; rest != 0; rest &= rest - 1) {
      const uint64_t seq = ack.cumulative + 1 + word * 64 + __builtin_ctzll(rest);
      // Reject an acknowledgement of a chunk that was never sent. Do not call Unsent for sequences
      // up to `cumulative_`: a late acknowledgement may list them, and their ring entries are
      // reused.
      if (seq >= next_ || (seq > cumulative_ && Unsent(seq))) return false;
    }
  }
  if (ack.credit_bytes > credit_bytes_) credit_bytes_ = ack.credit_bytes;
  for (uint64_t seq = cumulative_ + 1; seq <= ack.cumulative; seq++) {
    if (Release(seq)) released(seq);
  }
  for (uint32_t word = 0; word < ack.word_count; word++) {
    for (uint64_t rest = ack.words[word]; rest != 0; rest &= rest - 1) {
      const uint64_t seq = ack.cumulative + 1 + word * 64 + __builtin_ctzll(rest);
      if (seq > cumulative_ && Release(seq)) released(seq);
    }
  }
  while (cumulative_ + 1 < next_ && at(cumulative_ + 1).state == State::kFree) cumulative_++;
  return true;
}

}  // namespace dwcp
