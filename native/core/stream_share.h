// Estimates the delivery rate of one stream from TCP_INFO, and derives chunk and socket queue
// limits from it. A large chunk or a full socket delays everything queued behind it, including the
// effect of new link settings.
#pragma once
#include <algorithm>
#include <cstdint>

namespace dwcp {

class StreamShare {
 public:
  // Adds a rate sample from any stream. 0 means that the kernel has no estimate yet.
  void Measure(uint64_t bytes_per_sec) {
    if (bytes_per_sec == 0) return;
    const auto now = static_cast<double>(bytes_per_sec);
    rate_ = rate_ == 0 ? now : rate_ + kWeight * (now - rate_);
  }

  // The chunk size for data that is not compressed: what the stream sends in kChunkSec, and at most
  // `chunk_bytes`. Returns `chunk_bytes` while the rate is unknown.
  uint32_t ChunkBytes(uint32_t chunk_bytes) const {
    const double bytes = std::max(kBytesMin, rate_ * kChunkSec);
    return rate_ > 0 && bytes < chunk_bytes ? static_cast<uint32_t>(bytes) : chunk_bytes;
  }

  // The value for TCP_NOTSENT_LOWAT, or 0 (the kernel's default) while the rate is unknown. It
  // keeps the socket busy even if the writing thread is away for half of kUnsentSec.
  uint32_t UnsentBytes() const {
    if (rate_ == 0) return 0;
    return static_cast<uint32_t>(std::clamp(rate_ * kUnsentSec, kBytesMin, kUnsentBytesMax));
  }

 private:
  static constexpr double kChunkSec = 0.02;
  static constexpr double kUnsentSec = 0.08;
  // The lower bound for chunk sizes and socket queues. Below it, the extra thread wakeups cost more
  // time than the shorter queue saves.
  static constexpr double kBytesMin = 32 << 10;
  static constexpr double kUnsentBytesMax = 1 << 30;
  static constexpr double kWeight = 0.25;

  double rate_ = 0;  // bytes per second
};

}  // namespace dwcp
