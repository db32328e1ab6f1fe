// TrackedFile: finds the changes to one file that another process has mapped. Its pages are
// numbered from 0.
//
// Protecting a page creates its page table, and a scan walks every table. So tracking goes by units
// of one table, and leaves out a unit that is all holes. Any access fills a hole, so each scan asks
// the file system which of those units have data by now, and starts to track them.
#pragma once
#include <sys/types.h>

#include <optional>

#include "memory/page_set.h"
#include "memory/tracking/dirty_tracker.h"
#include "memory/tracking/outside/punched_pages.h"
#include "memory/tracking/written_pages.h"

namespace dwcp {

// All methods throw std::system_error.
class TrackedFile {
 public:
  using Found = WrittenPages::Found;

  // `userfaultfd` watches the mapping. MakeOutsideTracker explains `has_own_tables`.
  TrackedFile(pid_t pid, int userfaultfd, const SharedMapping& mapping, bool has_own_tables);

  uint64_t page_count() const { return range_.size_bytes / kPageBytes; }
  // How far TrackMore has come.
  uint64_t passed_pages() const { return passed_pages_; }
  // About how many pages TrackMore finds in the whole file.
  uint64_t PagesToTrack(bool skips_holes) const;
  // Starts to track at least `count` more pages, or all that are left, and passes them to `found`.
  void TrackMore(uint64_t count, bool skips_holes, const Found& found);
  // Passes to `found`, once each, the pages that were written or hole-punched since the last scan,
  // and those that TrackMore has not reached. With `is_paused`, they stay unprotected.
  void Scan(bool is_paused, const Found& found);

 private:
  // hugetlbfs reports no holes.
  bool HasHoles() const { return punched_ && punched_->pages_per_huge_page() == 0; }
  uint64_t NextToTrack(uint64_t page, bool skips_holes) const;
  uint64_t TrackFrom(uint64_t page, uint64_t count, bool skips_holes, const Found& found);
  void ScanTracked(uint64_t first, uint64_t end, bool is_paused, PageSet* changed);
  void Protect(uint64_t first, uint64_t count) const;

  const int userfaultfd_;
  const WatchedRange range_;
  const bool has_own_tables_;
  const WrittenPages written_;
  std::optional<PunchedPages> punched_;
  const uint64_t unit_pages_;
  PageSet tracked_units_;
  uint64_t passed_pages_ = 0;
};

}  // namespace dwcp
