// Computes how many bytes a sender keeps in flight: twice the bandwidth-delay product, plus enough
// to keep both ends busy. More would only queue in socket buffers, and a buffer that has left the
// CPU cache before it is sent costs two more memory passes. The peer's credit is still the upper
// bound.
#pragma once
#include <algorithm>
#include <cstdint>

namespace dwcp {

class StagingTarget {
 public:
  explicit StagingTarget(uint64_t chunk_bytes) : chunk_bytes_(chunk_bytes) {}

  void SetChunkBytes(uint64_t chunk_bytes) { chunk_bytes_ = chunk_bytes; }

  uint64_t bytes() const {
    const auto stall_bytes = static_cast<uint64_t>(peak_rate_ * kStallUs);
    return std::max(BusyBytes(), std::min(stall_bytes, kStallBytesMax)) + path_bytes_;
  }
  // The limit for each of `streams`. Without one, a stream whose receiver waits for a core would
  // collect most of bytes(), and its chunks would leave the cache before they are read.
  uint64_t BytesPerStream(uint64_t streams) const {
    return std::max(kThreadChunks * chunk_bytes_, BusyBytes() / streams) + path_bytes_;
  }
  // What the path itself holds while it is full.
  uint64_t in_flight_bytes() const { return path_bytes_ / 2; }
  // How many I/O threads serve the link's streams.
  void SetThreads(uint64_t threads) { threads_ = threads; }
  // `acked_bytes` is the link's running total. `rtt_us` is the kernel's minimum RTT, which excludes
  // queueing delay.
  void Measure(uint64_t now_us, uint64_t acked_bytes, uint64_t rtt_us) {
    if (now_us <= last_us_) return;
    const double rate = static_cast<double>(acked_bytes - last_acked_bytes_) /
                        static_cast<double>(now_us - last_us_);
    last_us_ = now_us;
    last_acked_bytes_ = acked_bytes;
    // Keep a slowly decaying peak: acknowledgements are bursty, and a pause is not a slower path.
    peak_rate_ = std::max(rate, peak_rate_ * kPeakDecay);
    rtt_us_ = std::max(static_cast<double>(rtt_us), rtt_us_ * kPeakDecay);
    // Keep twice the bandwidth-delay product in flight. If this limit is what holds the measured
    // rate down, the factor of two makes the limit double every round trip.
    path_bytes_ = static_cast<uint64_t>(2 * peak_rate_ * rtt_us_);
  }

 private:
  uint64_t BusyBytes() const {
    const uint64_t threads = peak_rate_ < kFastRate ? 2 : std::max<uint64_t>(2, threads_);
    return threads * std::max(kThreadBytes, kThreadChunks * chunk_bytes_);
  }

  // What keeps one thread at each end busy. Below 1 GB/s, two threads suffice.
  static constexpr uint64_t kThreadBytes = 3 << 20, kThreadChunks = 2;
  static constexpr double kFastRate = 1000;
  // A thread may wait this long for a core while it holds chunks, and the others must not run dry.
  static constexpr double kStallUs = 12000;
  static constexpr uint64_t kStallBytesMax = 24 << 20;
  static constexpr double kPeakDecay = 0.98;

  uint64_t chunk_bytes_;
  uint64_t threads_ = 1;
  uint64_t path_bytes_ = 0;
  uint64_t last_us_ = 0;
  uint64_t last_acked_bytes_ = 0;
  double peak_rate_ = 0;  // bytes per microsecond
  double rtt_us_ = 0;
};

}  // namespace dwcp
