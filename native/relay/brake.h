// Throttles how fast the relay reads QEMU's memory stream. QEMU pauses the VM once the remaining
// data would take 300 ms at the rate of the last 100 ms. Bursts, compression and cache hits inflate
// that rate, and the downtime can then be seconds. So the rate is lowered towards the end of the
// first round, to a fraction of the link's rate. It is held there for a limited time only, since a
// busy guest needs the full rate to converge.
#pragma once
#include <algorithm>
#include <cstdint>

namespace dwcp::relay {

class Brake {
 public:
  void FirstRoundHasLeft(uint64_t bytes) {
    left_bytes_ = static_cast<double>(bytes);
    if (state_ != State::kUnused) return;
    state_ = State::kFalling;
    began_us_ = now_us_;
  }
  void Release() { state_ = State::kReleased; }

  void Advance(uint64_t now_us, double link_bytes_per_us) {
    const double lowest = kLinkShare * link_bytes_per_us, falling = left_bytes_ / kRestUs;
    const double rate = std::max(lowest, falling);
    credit_bytes_ = std::min(credit_bytes_ + rate * (now_us - now_us_), rate * kBurstUs);
    now_us_ = now_us;
    is_far_ = left_bytes_ > kFarUs * link_bytes_per_us;
    if (state_ == State::kFalling && falling <= lowest) {
      state_ = State::kHolding;
      ends_us_ = now_us + (now_us - began_us_) / 2;
    }
    if (state_ == State::kHolding && now_us >= ends_us_) Release();
  }

  // Returns how many of `wanted` bytes may be read now. Call it only while blocks() is false.
  size_t Take(size_t wanted) {
    if (!is_on()) return wanted;
    const size_t taken = std::min(wanted, static_cast<size_t>(credit_bytes_) + kStepBytes);
    credit_bytes_ -= static_cast<double>(taken);
    return taken;
  }

  bool is_on() const { return state_ == State::kFalling || state_ == State::kHolding; }
  // Whether reading must wait for more time to pass.
  bool blocks() const { return is_on() && credit_bytes_ < 0; }
  // Whether the first pre-copy pass over RAM will last long enough for queued data to drain before
  // QEMU pauses the VM.
  bool is_far() const { return is_far_; }

 private:
  enum class State { kUnused, kFalling, kHolding, kReleased };
  // The read rate is the remaining bytes divided by kRestUs, with bursts of up to kBurstUs. So at
  // most a quarter of the remaining data is read in any 100 ms; QEMU would pause the VM at a third.
  static constexpr double kRestUs = 500e3, kBurstUs = 25e3;
  static constexpr double kLinkShare = 0.35;
  static constexpr double kFarUs = 1e6;
  // A read may exceed the rate limit's allowance by this much, since small reads compress badly.
  static constexpr size_t kStepBytes = 64 * 1024;

  State state_ = State::kUnused;
  double left_bytes_ = 0, credit_bytes_ = 0;
  uint64_t now_us_ = 0, began_us_ = 0, ends_us_ = 0;
  bool is_far_ = false;
};

}  // namespace dwcp::relay
