// The receiver's log of refused pages: those that it could not rebuild because it lacks the delta
// base or the cached content. Refusals are numbered, and resent until the sender confirms them.
// Acknowledgements carry the latest number, so a sender never considers a batch complete while it
// has missed a refusal.
#pragma once
#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <deque>

#include "core/bounds.h"

namespace dwcp {

constexpr size_t kRefusalsMax = 65536;
// The most pages that a sender may have in flight in a form that the receiver can refuse, such as a
// delta. It is a quarter of the refusal log's size, so that the log cannot fill, and so that the
// 16-bit refusal counts in acknowledgements stay comparable despite wraparound.
constexpr size_t kRefusablePagesMax = kRefusalsMax / 4;

class RefusalLog {
 public:
  bool HasCapacity(size_t pages) const { return pages_.size() + pages <= kRefusalsMax; }
  void Add(uint32_t page) { pages_.push_back(page); }
  uint64_t total() const { return confirmed_ + pages_.size(); }
  bool has_unconfirmed() const { return !pages_.empty(); }
  bool has_unsent() const { return sent_ < total(); }
  // Writes the next unsent refusals to `out` and returns their count. `first` gets the number of
  // the first one.
  size_t TakeUnsent(uint64_t* first, uint32_t* out) {
    const size_t from = static_cast<size_t>(sent_ - confirmed_);
    const size_t count = std::min(pages_.size() - from, size_t{kRefusedBytesMax} / sizeof *out);
    *first = sent_ + 1;
    for (size_t i = 0; i < count; i++) out[i] = pages_[from + i];
    sent_ += count;
    quiet_ticks_ = 0;
    return count;
  }
  // Drops the refusals up to `number`, which the sender has confirmed, and does not send them
  // again. Returns false if `number` is higher than any refusal so far.
  bool Confirm(uint64_t number) {
    if (number > total()) return false;
    sent_ = std::max(sent_, number);
    for (; confirmed_ < number; confirmed_++) pages_.pop_front();
    return true;
  }
  // Refusals that the sender has not confirmed after kRepeatTicks are sent again.
  void Tick() {
    if (pages_.empty() || has_unsent() || ++quiet_ticks_ < kRepeatTicks) return;
    sent_ = confirmed_;
    quiet_ticks_ = 0;
  }

 private:
  static constexpr uint32_t kRepeatTicks = 25;

  uint64_t confirmed_ = 0;
  uint64_t sent_ = 0;
  uint32_t quiet_ticks_ = 0;
  std::deque<uint32_t> pages_;  // the refusals that the sender has not confirmed
};

}  // namespace dwcp
