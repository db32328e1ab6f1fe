// WrittenPages: the pages of a process's mapping that were written since they were protected
// (PAGEMAP_SCAN, Linux 6.7). A userfaultfd must watch the mapping.
#pragma once
#include <sys/types.h>

#include <cstdint>
#include <functional>

#include "memory/tracking/descriptor.h"

namespace dwcp {

class WrittenPages {
 public:
  using Found = std::function<void(uint64_t first_page, uint64_t page_count)>;
  enum class AfterScan { kLeave, kProtect };

  // Throws std::system_error: ENOTTY or EINVAL if the kernel lacks PAGEMAP_SCAN, EPERM if no
  // userfaultfd watches the mapping.
  WrittenPages(pid_t pid, uint64_t address);

  // These look at the pages from `first` to before `end`, which count from the start of the
  // mapping, and return how many they have reported. Several threads may call them at once.
  uint64_t Scan(uint64_t first, uint64_t end, AfterScan after_scan, const Found& found) const;
  // Reports the pages that are neither mapped nor protected.
  uint64_t ScanUnmapped(uint64_t first, uint64_t end, const Found& found) const;
  // Reports the unmapped pages that Scan misses on some kernels: those whose whole page table or
  // huge page is gone. It looks at one page per table, and so is much faster than ScanUnmapped.
  uint64_t ScanMissingTables(uint64_t first, uint64_t end, const Found& found) const;

 private:
  struct ScanFilter {
    uint64_t flags;
    uint64_t inverted;
    uint64_t mask;
  };

  uint64_t ScanFor(const ScanFilter& filter, uint64_t first, uint64_t end,
                   const Found& found) const;

  uint64_t address_;
  Descriptor pagemap_;
};

}  // namespace dwcp
