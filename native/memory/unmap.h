// Unmapping costs about 20 ms for each GiB that was used, which the agent's event loop must not
// wait for.
#pragma once
#include <sys/mman.h>

#include <cstdint>
#include <system_error>
#include <thread>

namespace dwcp {

inline void UnmapSoon(void* data, uint64_t size_bytes) {
  constexpr uint64_t kAtOnceBytesMax = 64 << 20;
  const auto unmap = [data, size_bytes] {
    // munmap alone would drop the mapping from /proc/self/maps while its pages still count as
    // shared.
    (void)madvise(data, size_bytes, MADV_DONTNEED);
    munmap(data, size_bytes);
  };
  if (size_bytes <= kAtOnceBytesMax) return unmap();
  try {
    std::thread(unmap).detach();
  } catch (const std::system_error&) {
    unmap();
  }
}

}  // namespace dwcp
