// How many bytes a sender keeps on the way: what the path holds, and enough to keep both ends busy.
// More would only wait in socket buffers, and staging that has left the cache by the time it is
// sent crosses memory twice more. The peer's credit stays the upper bound.
#pragma once
#include <algorithm>
#include <cstdint>

#include "core/busy_bytes.h"

namespace dwcp {

class StagingTarget {
 public:
  explicit StagingTarget(uint64_t chunk_bytes) : chunk_bytes_(chunk_bytes) {}

  void SetChunkBytes(uint64_t chunk_bytes) { chunk_bytes_ = chunk_bytes; }

  uint64_t bytes() const {
    return std::max(busy_.bytes(), kBusyChunks * chunk_bytes_) + path_bytes_;
  }
  // `acked_bytes` counts from the start of the link; `rtt_us` is the kernel's least, which leaves
  // out what waits in the peer's sockets.
  void Measure(uint64_t now_us, uint64_t acked_bytes, uint64_t rtt_us) {
    if (now_us <= last_us_) return;
    const double rate = static_cast<double>(acked_bytes - last_acked_bytes_) /
                        static_cast<double>(now_us - last_us_);
    last_us_ = now_us;
    last_acked_bytes_ = acked_bytes;
    busy_.Measure(rate);
    // Acknowledgements come in bursts and a pause is not a slower path: falls slowly.
    peak_rate_ = std::max(rate, peak_rate_ * kPeakKept);
    rtt_us_ = std::max(static_cast<double>(rtt_us), rtt_us_ * kPeakKept);
    // Twice what is on the path, so that a target that was too small at least doubles per round
    // trip.
    path_bytes_ = static_cast<uint64_t>(2 * peak_rate_ * rtt_us_);
  }

 private:
  static constexpr uint64_t kBusyChunks = 4;
  static constexpr double kPeakKept = 0.98;

  BusyBytes busy_;
  uint64_t chunk_bytes_;
  uint64_t path_bytes_ = 0;
  uint64_t last_us_ = 0;
  uint64_t last_acked_bytes_ = 0;
  double peak_rate_ = 0;  // bytes per microsecond
  double rtt_us_ = 0;
};

}  // namespace dwcp
