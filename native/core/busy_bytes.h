// The staged bytes that keep both ends of a fast link busy. Too few leave a thread idle, and too
// many fall out of the processor's cache. The best size differs between machines and with their
// other work, so the link tries half or twice its size now and then.
#pragma once
#include <algorithm>
#include <cstdint>

namespace dwcp {

class BusyBytes {
 public:
  static constexpr uint64_t kFirst = 6 << 20;
  static constexpr uint64_t kMin = kFirst / 4;
  static constexpr uint64_t kMax = kFirst * 2;

  uint64_t bytes() const { return tick_ < kUsualTicks ? usual_ : Tried(); }

  // `rate` is that of the last tick, in bytes per microsecond.
  void Measure(double rate) {
    if (rate < kFastRate) {
      // A trial that made the link slow has lost.
      if (tick_ >= kUsualTicks) Judge(false);
      return Restart();
    }
    tick_++;
    // The first tick after a change still carries the earlier size.
    if (tick_ == 1 || tick_ == kUsualTicks + 1) return;
    if (tick_ <= kUsualTicks) {
      usual_rate_ += rate / (kUsualTicks - 1);
      return;
    }
    Judge(rate > usual_rate_ * kGain);
    Restart();
  }

 private:
  // Below 1 GB/s the wire or the guest sets the pace, and the cache does not.
  static constexpr double kFastRate = 1000;
  static constexpr int kUsualTicks = 14;
  static constexpr double kGain = 1.05;
  // A single win may be noise.
  static constexpr int kWinsNeeded = 2;

  uint64_t Tried() const { return std::clamp(grows_ ? usual_ * 2 : usual_ / 2, kMin, kMax); }

  void Judge(bool has_won) {
    wins_ = has_won ? wins_ + 1 : 0;
    if (!has_won) grows_ = !grows_;
    if (wins_ < kWinsNeeded) return;
    usual_ = Tried();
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
