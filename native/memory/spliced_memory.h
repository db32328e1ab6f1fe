// Memory that a socket takes by reference. It is cut from transparent huge pages, because the
// kernel then pins and sends it in long runs instead of page by page.
#pragma once
#include <sys/mman.h>

#include <cstdint>
#include <mutex>
#include <new>
#include <utility>

#include "memory/region.h"

namespace dwcp {

// The caller frees the result with munmap. Throws std::bad_alloc.
inline uint8_t* MapSplicedMemory(size_t bytes) {
  constexpr size_t kHugePageBytes = 2 << 20;
  const auto round_up = [](uintptr_t value, size_t unit) {
    return (value + unit - 1) / unit * unit;
  };
  // The part of the last mapping that is not handed out yet.
  static uintptr_t next = 0, end = 0;
  static std::mutex mutex;
  const auto unmap = [](uintptr_t from, uintptr_t to) {
    if (from < to) munmap(reinterpret_cast<void*>(from), to - from);
  };
  bytes = round_up(bytes, kPageBytes);
  const std::lock_guard<std::mutex> lock(mutex);
  if (end - next < bytes) {
    const size_t kept = round_up(bytes, kHugePageBytes), reserved = kept + kHugePageBytes;
    void* const mapped =
        mmap(nullptr, reserved, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (mapped == MAP_FAILED) throw std::bad_alloc();
    (void)madvise(mapped, reserved, MADV_HUGEPAGE);
    // After each fork of the agent, the next write to every page would fault.
    (void)madvise(mapped, reserved, MADV_DONTFORK);
    unmap(next, end);
    const auto start = reinterpret_cast<uintptr_t>(mapped);
    next = round_up(start, kHugePageBytes);
    end = next + kept;
    unmap(start, next);
    unmap(end, start + reserved);
  }
  return reinterpret_cast<uint8_t*>(std::exchange(next, next + bytes));
}

}  // namespace dwcp
