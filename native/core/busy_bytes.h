// Finds, by hill climbing, how many bytes to keep in flight so that both ends of a fast link stay
// busy. Too few leave a thread idle, and too many fall out of the CPU cache. The best size depends
// on the machine and its load, so the link periodically tries half or twice the current size.
#pragma once
#include <algorithm>
#include <cstdint>

namespace dwcp {

class BusyBytes {
 public:
  static constexpr uint64_t kFirst = 6 << 20;
  static constexpr uint64_t kMin = kFirst / 4;
  static constexpr uint64_t kMax = kFirst * 2;
  // Below 1 GB/s the bottleneck is the network or the guest, not the CPU cache.
  static constexpr double kFastRate = 1000;

  uint64_t bytes() const { return tick_ < kUsualTicks ? usual_ : TrialBytes(); }

  // Call once per timer tick with the link's throughput in that tick, in bytes per microsecond.
  void Measure(double rate) {
    if (rate < kFastRate) {
      // The link is too slow for the amount in flight to matter. If a different amount was being
      // tried, count that attempt as failed.
      if (tick_ >= kUsualTicks) Evaluate(false);
      return Restart();
    }
    tick_++;
    // Skip the first tick after a change of size, because its rate still reflects the old size.
    if (tick_ == 1 || tick_ == kUsualTicks + 1) return;
    if (tick_ <= kUsualTicks) {
      usual_rate_ += rate / (kUsualTicks - 1);
      return;
    }
    Evaluate(rate > usual_rate_ * kGain);
    Restart();
  }

 private:
  static constexpr int kUsualTicks = 14;
  static constexpr double kGain = 1.05;
  // A new amount in flight is adopted only if it was faster twice in a row: once may be noise.
  static constexpr int kWinsNeeded = 2;

  uint64_t TrialBytes() const { return std::clamp(grows_ ? usual_ * 2 : usual_ / 2, kMin, kMax); }

  void Evaluate(bool has_won) {
    wins_ = has_won ? wins_ + 1 : 0;
    if (!has_won) grows_ = !grows_;
    if (wins_ < kWinsNeeded) return;
    usual_ = TrialBytes();
    wins_ = 0;
  }

  void Restart() {
    tick_ = 0;
    usual_rate_ = 0;
  }

  uint64_t usual_ = kFirst;
  double usual_rate_ = 0;
  int tick_ = 0;
  int wins_ = 0;
  bool grows_ = false;
};

}  // namespace dwcp
