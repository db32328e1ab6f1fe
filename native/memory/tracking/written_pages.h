// WrittenPages: the pages of a process's mapping that were written since they were protected
// (PAGEMAP_SCAN, Linux 6.7). A userfaultfd must watch the mapping.
#pragma once
#include <sys/types.h>

#include <cstdint>
#include <functional>
#include <vector>

#include "memory/tracking/pagemap_scan.h"

namespace dwcp {

class WrittenPages {
 public:
  using Found = std::function<void(uint64_t first_page, uint64_t page_count)>;
  enum class Then { kLeave, kProtect };

  // Throws std::system_error: ENOTTY or EINVAL if the kernel lacks PAGEMAP_SCAN, EPERM if no
  // userfaultfd watches the mapping.
  WrittenPages(pid_t pid, uint64_t address, uint64_t size_bytes);
  ~WrittenPages();
  WrittenPages(const WrittenPages&) = delete;
  WrittenPages& operator=(const WrittenPages&) = delete;

  // Returns the number of written pages. Page numbers count from the start of the mapping.
  uint64_t Scan(Then then, const Found& found);
  // Reports the pages that are neither mapped nor protected.
  uint64_t ScanUnmapped(const Found& found);
  // Reports the unmapped pages that Scan misses on some kernels: those whose whole page table or
  // huge page is gone. It looks at one page per table, and so is much faster than ScanUnmapped.
  uint64_t ScanMissingTables(const Found& found);

 private:
  using Range = pagemap::Range;

  struct Look {
    uint64_t flags;
    uint64_t inverted;
    uint64_t mask;
  };

  int Ask(uint64_t* start, uint64_t end, const Look& look);
  uint64_t ScanFor(const Look& look, uint64_t start, uint64_t end, const Found& found);

  uint64_t address_;
  uint64_t size_bytes_;
  std::vector<Range> ranges_;
  int fd_ = -1;
};

}  // namespace dwcp
