// Write tracking for a process that does not cooperate. A userfaultfd is created inside that
// process and moved into the agent. If the agent dies, tracking ends and the process is unchanged.
//
// PAGEMAP_SCAN can find and protect in one step, but then invalidates a KVM guest's page tables for
// the whole range. For such a guest the scan only finds, and each dirty range is protected
// afterwards. A write between the two steps is safe, because the page is read later still.
#include <linux/userfaultfd.h>
#include <sys/ioctl.h>

#include <algorithm>
#include <cerrno>
#include <future>
#include <optional>
#include <system_error>
#include <utility>

#include "memory/tracking/descriptor.h"
#include "memory/tracking/dirty_tracker.h"
#include "memory/tracking/outside/foreign_userfaultfd.h"
#include "memory/tracking/outside/punched_pages.h"
#include "memory/tracking/write_tracking.h"
#include "memory/tracking/written_pages.h"

namespace dwcp {
namespace {

// From 1 GiB on, walking the page tables takes much longer than starting a thread.
constexpr uint64_t kParallelPagesMin = 1 << 18;
constexpr uint64_t kSlices = 16;
// 2 MiB, so that no transparent huge page lies in two slices.
constexpr uint64_t kSlicePagesMin = 512;

// One mapping of the process. Its pages are numbered from 0.
class TrackedFile {
 public:
  TrackedFile(pid_t pid, int userfaultfd, const SharedMapping& mapping)
      : userfaultfd_(userfaultfd),
        range_(mapping.range),
        written_(pid, range_.address, range_.size_bytes),
        changed_(page_count()) {
    if (mapping.fd >= 0) punched_.emplace(mapping.fd, range_.size_bytes);
  }

  uint64_t page_count() const { return range_.size_bytes / kPageBytes; }

  uint64_t tracked_pages() const { return tracked_pages_; }

  // Starts to track at least `count` more pages, or all that are left.
  void TrackMore(uint64_t count) {
    const uint64_t first = tracked_pages_;
    // hugetlbfs protects only whole huge pages.
    const uint64_t unit = std::max(kSlicePagesMin, punched_ ? punched_->pages_per_huge_page() : 0);
    const uint64_t end = std::min(page_count(), first + (count + unit - 1) / unit * unit);
    Protect(first, end - first);
    if (punched_ && first == 0) punched_->WatchAll();
    // Holes that were filled while nothing tracked them are not watched yet.
    if (punched_ && first > 0) punched_->Watch(first, end - first);
    tracked_pages_ = end;
  }

  // Calls `found` for the pages that were written or hole-punched since the last scan, once per
  // page.
  void Scan(WrittenPages::Then then, const WrittenPages::Found& found) {
    const auto add = [this](uint64_t first, uint64_t count) { changed_.AddRange(first, count); };
    const auto protect_and_add = [&](uint64_t first, uint64_t count) {
      Protect(first, count);
      add(first, count);
    };
    // Search for hole-punched pages on a second thread while this one searches for written pages.
    // The last scan runs while the VM is paused, so its duration adds to the downtime.
    const bool is_large = page_count() >= kParallelPagesMin;
    auto punched = std::async(is_large ? std::launch::async : std::launch::deferred,
                              [this] { return ScanPunched(); });
    if (then == WrittenPages::Then::kProtect) {
      written_.Scan(then, add);
    } else {
      written_.Scan(then, protect_and_add);
    }
    written_.ScanMissingTables(protect_and_add);
    changed_.Union(punched.get());
    for (uint64_t page = changed_.Next(0); page < page_count(); page = changed_.Next(page)) {
      const uint64_t first = page;
      while (page < page_count() && changed_.Has(page)) changed_.Remove(page++);
      if (punched_) punched_->Watch(first, page - first);
      found(first, page - first);
    }
  }

 private:
  PageSet ScanPunched() {
    PageSet pages(page_count());
    if (punched_)
      punched_->Scan([&](uint64_t first, uint64_t count) { pages.AddRange(first, count); });
    return pages;
  }

  void Protect(uint64_t first, uint64_t count) {
    uffdio_writeprotect request{};
    request.range = {range_.address + first * kPageBytes, count * kPageBytes};
    request.mode = UFFDIO_WRITEPROTECT_MODE_WP;
    while (ioctl(userfaultfd_, UFFDIO_WRITEPROTECT, &request) != 0) {
      // EAGAIN means that the process's mappings were changing.
      if (errno == EAGAIN) continue;
      throw std::system_error(errno, std::generic_category(), "UFFDIO_WRITEPROTECT");
    }
  }

  int userfaultfd_;
  WatchedRange range_;
  WrittenPages written_;
  std::optional<PunchedPages> punched_;
  // Collects the changed pages during a scan. It is empty between scans.
  PageSet changed_;
  uint64_t tracked_pages_ = 0;
};

class OutsideTracker : public DirtyTracker {
 public:
  OutsideTracker(pid_t pid, const std::vector<SharedMapping>& mappings, bool has_own_tables)
      : then_(has_own_tables ? WrittenPages::Then::kLeave : WrittenPages::Then::kProtect),
        userfaultfd_(FetchUserfaultfd(pid), "userfaultfd") {
    std::vector<WatchedRange> ranges;
    for (const SharedMapping& mapping : mappings) ranges.push_back(mapping.range);
    WatchWrites(userfaultfd_.fd(), ranges);
    for (const SharedMapping& mapping : mappings) {
      files_.push_back(std::make_unique<TrackedFile>(pid, userfaultfd_.fd(), mapping));
      page_count_ += files_.back()->page_count();
    }
  }

  const char* backend() const override { return "pagemap-scan"; }

  uint64_t Scan(PageSet* into) override {
    uint64_t pages = Track(page_count_, into);
    // This was the first scan, and has added every page.
    if (pages == page_count_) return pages;
    uint64_t before = 0;
    for (const auto& file : files_) {
      file->Scan(then_, [&](uint64_t first, uint64_t count) {
        into->AddRange(before + first, count);
        pages += count;
      });
      before += file->page_count();
    }
    return pages;
  }

  void TrackNextSlice(PageSet* into) override {
    Track((page_count_ + kSlices - 1) / kSlices, into);
  }

  void Stop() override { files_.clear(); }

 private:
  // Starts to track about `count` more pages, adds them to `into`, and returns their number.
  uint64_t Track(uint64_t count, PageSet* into) {
    if (page_count_ > into->page_count()) {
      throw std::system_error(EINVAL, std::generic_category(),
                              "the file has more pages than the page set");
    }
    uint64_t pages = 0;
    uint64_t before = 0;
    for (const auto& file : files_) {
      const uint64_t first = file->tracked_pages();
      if (pages < count && first < file->page_count()) {
        file->TrackMore(count - pages);
        into->AddRange(before + first, file->tracked_pages() - first);
        pages += file->tracked_pages() - first;
      }
      before += file->page_count();
    }
    return pages;
  }

  WrittenPages::Then then_;
  Descriptor userfaultfd_;
  std::vector<std::unique_ptr<TrackedFile>> files_;
  uint64_t page_count_ = 0;
};

}  // namespace

std::unique_ptr<DirtyTracker> MakeOutsideTracker(pid_t pid,
                                                 const std::vector<SharedMapping>& mappings,
                                                 bool has_own_tables) {
  return std::make_unique<OutsideTracker>(pid, mappings, has_own_tables);
}

}  // namespace dwcp
