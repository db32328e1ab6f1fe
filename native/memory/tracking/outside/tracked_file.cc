#include "memory/tracking/outside/tracked_file.h"

#include <linux/userfaultfd.h>
#include <sys/ioctl.h>

#include <algorithm>
#include <cerrno>
#include <system_error>

#include "memory/parallel.h"

namespace dwcp {
namespace {

// What one page table maps, and one transparent huge page.
constexpr uint64_t kTablePages = 512;
// Walking the tables of 1 GiB takes much longer than starting a thread.
constexpr uint64_t kPagesPerThread = 1 << 18;

uint64_t CeilDiv(uint64_t count, uint64_t unit) { return (count + unit - 1) / unit; }

std::optional<PunchedPages> WatchPunches(const SharedMapping& mapping) {
  if (mapping.fd < 0) return std::nullopt;
  return std::make_optional<PunchedPages>(mapping.fd, mapping.range.size_bytes);
}

}  // namespace

TrackedFile::TrackedFile(pid_t pid, int userfaultfd, const SharedMapping& mapping,
                         bool has_own_tables)
    : userfaultfd_(userfaultfd),
      range_(mapping.range),
      has_own_tables_(has_own_tables),
      written_(pid, range_.address),
      punched_(WatchPunches(mapping)),
      // hugetlbfs protects only whole huge pages.
      unit_pages_(std::max(kTablePages, punched_ ? punched_->pages_per_huge_page() : 0)),
      tracked_units_(CeilDiv(page_count(), unit_pages_)) {}

uint64_t TrackedFile::PagesToTrack(bool skips_holes) const {
  return skips_holes && HasHoles() ? std::min(page_count(), punched_->AllocatedPages())
                                   : page_count();
}

void TrackedFile::TrackMore(uint64_t count, bool skips_holes, const Found& found) {
  if (punched_ && passed_pages_ == 0) punched_->WatchAll();
  passed_pages_ = TrackFrom(passed_pages_, count, skips_holes && HasHoles(), found);
}

// The first page of the next untracked unit, or page_count().
uint64_t TrackedFile::NextToTrack(uint64_t page, bool skips_holes) const {
  while (page < page_count()) {
    page = tracked_units_.NextAbsent(page / unit_pages_, tracked_units_.page_count()) * unit_pages_;
    if (page >= page_count()) break;
    const uint64_t data = skips_holes ? punched_->NextData(page) : page;
    if (data == page_count()) break;
    if (data < page + unit_pages_) return page;
    page = data;
  }
  return page_count();
}

// Returns the page at which to go on.
uint64_t TrackedFile::TrackFrom(uint64_t page, uint64_t count, bool skips_holes,
                                const Found& found) {
  const auto take = [&](uint64_t first, uint64_t pages) {
    count -= std::min(count, pages);
    found(first, pages);
  };
  for (page = NextToTrack(page, skips_holes); page < page_count() && count > 0;) {
    const uint64_t first = page;
    uint64_t end;
    do {
      end = std::min(page_count(), page + unit_pages_);
      page = NextToTrack(end, skips_holes);
    } while (page == end && end < page_count() && end - first < count);
    // Protection comes first. A hole that is filled after Watch has looked is then a written page.
    Protect(first, end - first);
    tracked_units_.AddRange(first / unit_pages_, CeilDiv(end - first, unit_pages_));
    if (punched_) punched_->Watch(first, end - first);
    skips_holes ? punched_->watched().ForEachRun(first, end, take) : take(first, end - first);
  }
  return page;
}

void TrackedFile::Scan(bool is_paused, const Found& found) {
  PageSet changed(page_count());
  changed.ShareBetweenThreads();
  // No two threads may share a block of a PageSet, or a huge page.
  const uint64_t part_units = CeilDiv(PageSet::kBlockPages, unit_pages_);
  const uint64_t unit_count = tracked_units_.page_count();
  const uint64_t threads = 1 + tracked_units_.Size() * unit_pages_ / kPagesPerThread;
  const auto scan_units = [&](uint64_t first, uint64_t count) {
    const uint64_t end = std::min(page_count(), (first + count) * unit_pages_);
    ScanTracked(first * unit_pages_, end, is_paused, &changed);
  };
  ForEachInParallel(CeilDiv(unit_count, part_units), threads, [&](uint64_t part) {
    const uint64_t first = part * part_units;
    tracked_units_.ForEachRun(first, std::min(unit_count, first + part_units), scan_units);
  });
  changed.ForEachRun(0, page_count(), found);
  TrackMore(page_count(), false, found);
  if (HasHoles()) TrackFrom(0, page_count(), true, found);
}

// PAGEMAP_SCAN can find and protect in one step, but then invalidates a KVM guest's page tables for
// the whole range. For such a guest the scan only finds, and each dirty range is protected
// afterwards. A write between the two steps is safe, because the page is read later still.
void TrackedFile::ScanTracked(uint64_t first, uint64_t end, bool is_paused, PageSet* changed) {
  const Found add = [&](uint64_t from, uint64_t count) { changed->AddRange(from, count); };
  const Found protect_and_add = [&](uint64_t from, uint64_t count) {
    if (!is_paused) Protect(from, count);
    add(from, count);
  };
  if (is_paused || has_own_tables_) {
    written_.Scan(first, end, WrittenPages::AfterScan::kLeave, protect_and_add);
  } else {
    written_.Scan(first, end, WrittenPages::AfterScan::kProtect, add);
  }
  written_.ScanMissingTables(first, end, protect_and_add);
  if (!punched_) return;
  const Found watch = [&](uint64_t from, uint64_t count) { punched_->Watch(from, count); };
  PageSet punched(page_count());
  punched_->Scan(first, end, [&](uint64_t from, uint64_t count) { punched.AddRange(from, count); });
  changed->Union(punched);
  // A written page that stays unprotected is reported again in any case.
  (is_paused ? punched : *changed).ForEachRun(first, end, watch);
}

void TrackedFile::Protect(uint64_t first, uint64_t count) const {
  uffdio_writeprotect request{};
  request.range = {range_.address + first * kPageBytes, count * kPageBytes};
  request.mode = UFFDIO_WRITEPROTECT_MODE_WP;
  while (ioctl(userfaultfd_, UFFDIO_WRITEPROTECT, &request) != 0) {
    // EAGAIN means that the process's mappings were changing.
    if (errno == EAGAIN) continue;
    throw std::system_error(errno, std::generic_category(), "UFFDIO_WRITEPROTECT");
  }
}

}  // namespace dwcp
