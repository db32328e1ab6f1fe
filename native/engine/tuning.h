// A link's stream and chunk settings, and the progress of the last change to them. A change is
// effective on a stream once the peer acknowledges a chunk that was built after it and sent there.
#pragma once
#include <algorithm>
#include <cstdint>
#include <string>

namespace dwcp {

struct Tuning {
  std::string congestion;  // TCP congestion control; empty leaves each socket unchanged
  uint32_t chunk_bytes = 0;
  uint32_t unread_timeout_ms = 15000;
};

// One stream's progress in applying the last change of settings.
struct StreamTuning {
  uint32_t number = 0;
  uint64_t effective_us = 0;       // time from the change until it was effective
  uint32_t last_chunk_change = 0;  // the latest change after which this stream got a chunk
};

class TuningProgress {
 public:
  uint32_t number() const { return number_; }

  void Changed(uint64_t now_us, size_t streams) {
    number_++;
    trials_ = streams;
    changed_us_ = now_us;
    // If the link was idle before this change of settings, forget when the last chunk arrived, so
    // that the idle time is not reported as a stall caused by the change.
    if (now_us - last_write_us_ > kIdleUs) last_write_us_ = 0;
    stall_us_ = 0;
  }
  // Whether the next chunk should be a small one. After a change of settings, each stream first
  // sends one small chunk, so that the effect of the change can be measured soon.
  bool TakeTrial() {
    if (trials_ == 0) return false;
    trials_--;
    return true;
  }
  // Whether the settings changed very recently. During that time, streams that have already sent a
  // chunk with the new settings let the other streams go first.
  bool IsFresh(uint64_t now_us) const { return number_ > 0 && now_us - changed_us_ < kFreshUs; }
  bool ConfirmsChange(uint32_t chunk_number, const StreamTuning& stream) const {
    return chunk_number == number_ && stream.number != number_;
  }
  void Acknowledged(uint64_t now_us, StreamTuning* stream) const {
    stream->number = number_;
    stream->effective_us = now_us - changed_us_;
  }
  void MarkWritten(uint64_t now_us) {
    if (last_write_us_ != 0) stall_us_ = std::max(stall_us_, now_us - last_write_us_);
    last_write_us_ = now_us;
  }
  // The longest gap between two received chunks since the change, including the gap that spans it.
  uint64_t stall_us() const { return stall_us_; }

 private:
  static constexpr uint64_t kIdleUs = 1000000;
  static constexpr uint64_t kFreshUs = 50000;

  uint32_t number_ = 0;
  size_t trials_ = 0;
  uint64_t changed_us_ = 0;
  uint64_t last_write_us_ = 0;
  uint64_t stall_us_ = 0;
};

}  // namespace dwcp
