// DirtyTracker: finds the pages that were written since the last scan. The backends:
//
// pagemap-scan  Linux 6.7: the kernel write-protects (userfaultfd WP_ASYNC, registered by the
//               process that owns the mapping) and PAGEMAP_SCAN fetches and protects again in one
//               call.
// soft-dirty    CONFIG_MEM_SOFT_DIRTY: the process is stopped while its bits are read and cleared.
// rehash        anywhere: a digest of every page, compared with the last one.
#pragma once
#include <sys/types.h>

#include <cstdint>
#include <memory>
#include <vector>

#include "memory/page_kernels.h"
#include "memory/page_set.h"
#include "memory/region.h"
#include "memory/tracking/write_tracking.h"

namespace dwcp {

class DirtyTracker {
 public:
  virtual ~DirtyTracker() = default;
  virtual const char* backend() const = 0;
  // Adds the pages written since the last scan to `into` and returns their number. The first scan
  // adds every page. A concurrent write appears in this scan or in the next scan. Throws
  // std::system_error when the process is gone.
  virtual uint64_t Scan(PageSet* into) = 0;
  // As Scan, for a process that is paused. It may save time by reporting the same pages again in a
  // later scan.
  virtual uint64_t ScanPaused(PageSet* into) { return Scan(into); }
  struct Slice {
    uint64_t skipped_pages = 0;
    // An estimate of what later slices will add. It is 0 exactly after the last slice.
    uint64_t pages_left = 0;
  };
  // Does the first scan's work for the next slice of the memory alone, so that later scans add its
  // pages only if they were written. With `skips_holes`, a hole is added only once it is filled.
  // Adds nothing after the last slice, or without slices.
  virtual Slice TrackNextSlice(PageSet* /*into*/, bool /*skips_holes*/) { return {}; }
  // A scan that waits for the tracked process must not run beside Node's event loop, which waits
  // for its children too and would consume their stop notifications.
  virtual bool WaitsForProcess() const { return false; }
  // Lets go of the memory, but leaves the process write-protected until the tracker is destroyed.
  // No other call may follow.
  virtual void Stop() {}
};

// Tracks writes that process `pid` makes through its own mapping of the region at `address`. Throws
// std::system_error with ENOTTY or EINVAL if the kernel lacks PAGEMAP_SCAN.
std::unique_ptr<DirtyTracker> MakePagemapTracker(pid_t pid, uint64_t address,
                                                 std::shared_ptr<Region> region);
// Tracks the same writes by soft-dirty bits. Throws std::system_error if a probe finds no such
// bits, or if this user may not trace the process. Use one tracker per process, because every scan
// clears the bits of the whole process.
std::unique_ptr<DirtyTracker> MakeSoftDirtyTracker(pid_t pid, uint64_t address,
                                                   std::shared_ptr<Region> region);
// Like MakeSoftDirtyTracker, but without first testing that the kernel sets soft-dirty bits. That
// test itself uses this function.
std::unique_ptr<DirtyTracker> MakeUntriedSoftDirtyTracker(pid_t pid, uint64_t address,
                                                          std::shared_ptr<Region> region);
// A process's mapping of a whole file.
struct SharedMapping {
  WatchedRange range;
  // The file, which the tracker duplicates. With -1 only writes are tracked, and no punched holes.
  int fd;
};
// Tracks a process that does not cooperate, such as QEMU. `mappings` are that process's mappings,
// in the order of the region. Set `has_own_tables` for a KVM guest: a scan that also write-protects
// would invalidate its second-level page tables for the whole range.
//
// A device may write to a pinned page after the scan. The caller must let such writes end before it
// reads the pages.
std::unique_ptr<DirtyTracker> MakeOutsideTracker(pid_t pid,
                                                 const std::vector<SharedMapping>& mappings,
                                                 bool has_own_tables);
std::unique_ptr<DirtyTracker> MakeRehashTracker(std::shared_ptr<Region> region);

}  // namespace dwcp
