// Finds the pages of a zero-copy chunk in their region, for a system call that sends or receives
// them where they lie.
#pragma once
#include <sys/uio.h>

#include "engine/frame.h"
#include "memory/region.h"

namespace dwcp {

struct PageRuns {
  // The chunk's non-zero pages from byte `offset` of them on, or the first kMax runs of those. The
  // map must have been checked against the region.
  PageRuns(const Region& region, const MapEntry* map, uint32_t entries, size_t offset) {
    for (uint32_t i = 0; i < entries && count < kMax; i++) {
      const size_t bytes = map[i].zero() ? 0 : map[i].count() * kPageBytes;
      if (offset >= bytes) {
        offset -= bytes;
        continue;
      }
      parts[count++] = {region.page(map[i].first_page) + offset, bytes - offset};
      offset = 0;
    }
  }

  uint8_t* begin_of(int run) const { return static_cast<uint8_t*>(parts[run].iov_base); }
  uint8_t* end_of(int run) const { return begin_of(run) + parts[run].iov_len; }
  // Drops everything from `end` on.
  void StopAt(const uint8_t* end) {
    while (count > 0 && begin_of(count - 1) >= end) count--;
    if (count == 0 || end_of(count - 1) <= end) return;
    parts[count - 1].iov_len = static_cast<size_t>(end - begin_of(count - 1));
  }

  static constexpr int kMax = 128;
  iovec parts[kMax];
  int count = 0;
};

}  // namespace dwcp
