// Memory that a socket takes by reference. It is cut from transparent huge pages, because the
// kernel then pins and sends it in long runs instead of page by page.
#pragma once
#include <sys/mman.h>

#include <cstdint>
#include <mutex>
#include <new>
#include <utility>

#include "memory/aligned_mapping.h"
#include "memory/region.h"

namespace dwcp {

// The caller frees the result with munmap. Throws std::bad_alloc.
inline uint8_t* MapSplicedMemory(size_t bytes) {
  constexpr size_t kHugePageBytes = 2 << 20;
  // The part of the last mapping that is not handed out yet.
  static uint8_t* next = nullptr;
  static size_t left_bytes = 0;
  static std::mutex mutex;
  bytes = RoundUp(bytes, kPageBytes);
  const std::lock_guard<std::mutex> lock(mutex);
  if (left_bytes < bytes) {
    const size_t mapped_bytes = RoundUp(bytes, kHugePageBytes);
    uint8_t* const mapped = MapAligned(mapped_bytes, kHugePageBytes, PROT_READ | PROT_WRITE);
    if (mapped == nullptr) throw std::bad_alloc();
    (void)madvise(mapped, mapped_bytes, MADV_HUGEPAGE);
    // After each fork of the agent, the next write to every page would fault.
    (void)madvise(mapped, mapped_bytes, MADV_DONTFORK);
    if (left_bytes > 0) munmap(next, left_bytes);
    next = mapped;
    left_bytes = mapped_bytes;
  }
  left_bytes -= bytes;
  return std::exchange(next, next + bytes);
}

}  // namespace dwcp
