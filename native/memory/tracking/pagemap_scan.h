// The ioctl PAGEMAP_SCAN of Linux 6.7, which the headers of older systems lack.
#pragma once
#include <sys/ioctl.h>

#include <cstdint>

namespace dwcp::pagemap {

struct Request {
  uint64_t size;
  uint64_t flags;
  uint64_t start;
  uint64_t end;
  uint64_t walk_end;
  uint64_t ranges;
  uint64_t ranges_count;
  uint64_t pages_max;
  uint64_t category_inverted;
  uint64_t category_mask;
  uint64_t category_any_of;
  uint64_t return_mask;
};

struct Range {
  uint64_t start;
  uint64_t end;
  uint64_t categories;
};

constexpr unsigned long kScan = _IOWR('f', 16, Request);
// The page maps the kernel's shared page of zeros.
constexpr uint64_t kPageIsZeroPage = 1 << 5;

}  // namespace dwcp::pagemap
