// What one stream has of the way, as the kernel sees it, and how much may wait for it at once: a
// large chunk, or a full socket, is late for whoever waits behind it, a change of the link
// included.
#pragma once
#include <algorithm>
#include <cstdint>

namespace dwcp {

class StreamShare {
 public:
  // Of any of the streams; 0 where the kernel has seen nothing.
  void Measure(uint64_t bytes_per_sec) {
    if (bytes_per_sec == 0) return;
    const auto now = static_cast<double>(bytes_per_sec);
    rate_ = rate_ == 0 ? now : rate_ + kWeight * (now - rate_);
  }

  // Of a chunk that gains nothing from being large. All of it while nothing is known.
  uint32_t ChunkBytes(uint32_t chunk_bytes) const {
    const double bytes = std::max(kBytesMin, rate_ * kChunkSec);
    return rate_ > 0 && bytes < chunk_bytes ? static_cast<uint32_t>(bytes) : chunk_bytes;
  }

  // What a socket may hold and not have sent yet; 0, which is as the kernel likes, while nothing is
  // known. The thread that fills it may be away for half of that time.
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
