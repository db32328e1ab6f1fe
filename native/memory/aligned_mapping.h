// Huge pages need aligned addresses, which mmap does not promise.
#pragma once
#include <sys/mman.h>

#include <cstdint>

namespace dwcp {

constexpr uint64_t RoundUp(uint64_t value, uint64_t unit) {
  return (value + unit - 1) / unit * unit;
}

// Maps private anonymous memory at a multiple of `alignment`. Both sizes must be whole pages.
// Returns null on failure, with errno set.
inline uint8_t* MapAligned(uint64_t bytes, uint64_t alignment, int protection) {
  void* const mapped =
      mmap(nullptr, bytes + alignment, protection, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  if (mapped == MAP_FAILED) return nullptr;
  const auto address = reinterpret_cast<uintptr_t>(mapped);
  const uint64_t skipped = RoundUp(address, alignment) - address;
  uint8_t* const data = static_cast<uint8_t*>(mapped) + skipped;
  if (skipped > 0) munmap(mapped, skipped);
  munmap(data + bytes, alignment - skipped);
  return data;
}

}  // namespace dwcp
