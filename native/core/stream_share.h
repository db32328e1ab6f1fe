// One stream's share of the path's rate, as the kernel sees it, and the queue limits that follow.
// A large chunk or a full socket delays everything queued behind, including a change of the link.
#pragma once
#include <algorithm>
#include <cstdint>

namespace dwcp {

class StreamShare {
 public:
  // A rate sample from any stream; 0 where the kernel has seen nothing.
  void Measure(uint64_t bytes_per_sec) {
    if (bytes_per_sec == 0) return;
    const auto now = static_cast<double>(bytes_per_sec);
    rate_ = rate_ == 0 ? now : rate_ + kWeight * (now - rate_);
  }

  // The size for a chunk that gains nothing from being large; `chunk_bytes` while no rate is known.
  uint32_t ChunkBytes(uint32_t chunk_bytes) const {
    const double bytes = std::max(kBytesMin, rate_ * kChunkSec);
    return rate_ > 0 && bytes < chunk_bytes ? static_cast<uint32_t>(bytes) : chunk_bytes;
  }

  // The limit on a socket's unsent bytes; 0, the kernel's default, while no rate is known. The
  // writing thread may be away for half of kUnsentSec.
  uint32_t UnsentBytes() const {
    if (rate_ == 0) return 0;
    return static_cast<uint32_t>(std::clamp(rate_ * kUnsentSec, kBytesMin, kUnsentBytesMax));
  }

 private:
  static constexpr double kChunkSec = 0.02;
  static constexpr double kUnsentSec = 0.08;
  // Less costs more turns of a thread than it saves time.
  static constexpr double kBytesMin = 32 << 10;
  static constexpr double kUnsentBytesMax = 1 << 30;
  static constexpr double kWeight = 0.25;

  double rate_ = 0;  // bytes per second
};

}  // namespace dwcp
