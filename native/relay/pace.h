// How much a connection keeps on the way, and how hard its bytes are compressed. QEMU takes what
// the relay has read for delivered, so every byte beyond what fills the path adds to the downtime.
#pragma once
#include <algorithm>
#include <cstdint>

#include "codec/chooser.h"

namespace dwcp::relay {

class Pace {
 public:
  CodecChooser& chooser() { return chooser_; }
  // In bytes on the link.
  double window_bytes() const {
    return std::max(kWindowBytesMin, bytes_per_us_ * (kRoundTrips * round_trip_us_ + kSlackUs));
  }

  // `was_full`: the window kept the program waiting.
  void Delivered(uint64_t wire_bytes, uint64_t sent_us, uint64_t now_us, bool was_full) {
    round_trip_us_ = std::min(round_trip_us_, static_cast<double>(now_us - sent_us));
    if (interval_.began_us == 0) interval_.began_us = now_us;
    interval_.bytes += wire_bytes;
    interval_.batches++;
    interval_.full_batches += was_full;
    const uint64_t took_us = now_us - interval_.began_us;
    if (took_us < std::max(kIntervalUs, 2 * round_trip_us_)) return;
    const double rate = static_cast<double>(interval_.bytes) / static_cast<double>(took_us);
    const bool grows = rate > bytes_per_us_ * kGrowth;
    const bool starved = interval_.full_batches * 4 < interval_.batches;
    chooser_.Acknowledged(interval_.bytes, took_us, grows || starved);
    bytes_per_us_ = std::max(rate, bytes_per_us_ * kRateKept);
    interval_ = {now_us, 0, 0, 0};
  }

 private:
  static constexpr double kWindowBytesMin = 512 * 1024;
  // A lost packet holds back all behind it for a second round trip. The third lets the rate grow.
  static constexpr double kRoundTrips = 3;
  // Threads of both hosts wait for their turns.
  static constexpr double kSlackUs = 20e3;
  static constexpr double kIntervalUs = 200e3;
  static constexpr double kGrowth = 1.25;
  // A pause of the program is not a slower path.
  static constexpr double kRateKept = 0.9;

  CodecChooser chooser_{1};
  double round_trip_us_ = 1e6;  // the shortest so far
  double bytes_per_us_ = 0;
  struct {
    uint64_t began_us, bytes, batches, full_batches;
  } interval_{};
};

}  // namespace dwcp::relay
