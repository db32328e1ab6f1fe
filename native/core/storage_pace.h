// Finds out whether shared storage delivers data faster than the link does. If it does not, it
// probably lies across that very link. A page that the destination reads there then costs more than
// the compressed page that it replaces. Storage that is slow for another reason saves too little to
// pay for its index. This class reads no clock.
#pragma once
#include <cstdint>

namespace dwcp {

class StoragePace {
 public:
  // Records an interval of indexing. `link_bytes_per_sec` is 0 while that rate is unknown.
  void Read(uint64_t bytes, uint64_t us, uint64_t link_bytes_per_sec) {
    // The trial begins with the first answer, because opening a disk says nothing about its rate.
    if (link_bytes_per_sec == 0 || (bytes == 0 && trial_us_ == 0)) return;
    trial_us_ += us;
    window_us_ += us;
    window_bytes_ += bytes;
    if (window_us_ < kWindowUs) return;
    // One fast window is proof enough. The average would also count the wait for a processor.
    const double rate = 1e6 * static_cast<double>(window_bytes_) / static_cast<double>(window_us_);
    has_outrun_link_ |= rate > kMargin * static_cast<double>(link_bytes_per_sec);
    window_us_ = window_bytes_ = 0;
  }

  bool is_too_slow() const { return !has_outrun_link_ && trial_us_ >= kTrialUs; }

 private:
  static constexpr uint64_t kWindowUs = 150'000, kTrialUs = 1'000'000;
  // The link's rate is an estimate, and reads end in bursts.
  static constexpr double kMargin = 1.25;

  uint64_t trial_us_ = 0, window_us_ = 0, window_bytes_ = 0;
  bool has_outrun_link_ = false;
};

}  // namespace dwcp
