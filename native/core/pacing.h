// A token bucket whose balance may go negative, so that chunks need not be split and the average
// rate is still exact.
#pragma once
#include <algorithm>
#include <cstdint>

namespace dwcp {

class PacingBucket {
 public:
  void SetRate(uint64_t bytes_per_sec, uint64_t now_us) {
    bytes_per_sec_ = bytes_per_sec;
    tokens_ = 0;
    last_us_ = now_us;
  }
  // 0 when a chunk may go now, else microseconds to wait.
  uint64_t WaitUs(uint64_t now_us) {
    if (bytes_per_sec_ == 0) return 0;
    const double rate = static_cast<double>(bytes_per_sec_) / 1e6;
    // Makes up for late timers. Under a low limit, 64 KiB would be seconds of traffic.
    const double burst = rate * 20000 + std::min(65536.0, rate * 80000);
    tokens_ = std::min(burst, tokens_ + static_cast<double>(now_us - last_us_) * rate);
    last_us_ = now_us;
    return tokens_ >= 0 ? 0 : static_cast<uint64_t>(-tokens_ / rate) + 1;
  }
  void Take(uint64_t bytes) {
    if (bytes_per_sec_ != 0) tokens_ -= static_cast<double>(bytes);
  }

 private:
  uint64_t bytes_per_sec_ = 0;
  uint64_t last_us_ = 0;
  double tokens_ = 0;
};

}  // namespace dwcp
