// Write tracking for a process that does not cooperate. A userfaultfd is created inside that
// process and moved into the agent. If the agent dies, tracking ends and the process is unchanged.
//
// PAGEMAP_SCAN can find and protect in one step, but then invalidates a KVM guest's page tables for
// the whole range. For such a guest the scan only finds, and each dirty range is protected
// afterwards. A write between the two steps is safe, because the page is read later still.
#include <linux/userfaultfd.h>
#include <sys/ioctl.h>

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

  void Begin() {
    Protect(0, page_count());
    if (punched_) punched_->WatchAll();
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
    }
  }

  const char* backend() const override { return "pagemap-scan"; }

  uint64_t Scan(PageSet* into) override {
    uint64_t pages = 0;
    uint64_t before = 0;
    const auto add = [&](uint64_t first, uint64_t count) {
      into->AddRange(before + first, count);
      pages += count;
    };
    for (const auto& file : files_) {
      if (before + file->page_count() > into->page_count()) {
        throw std::system_error(EINVAL, std::generic_category(),
                                "the file has more pages than the page set");
      }
      if (is_first_) {
        file->Begin();
        add(0, file->page_count());
      } else {
        file->Scan(then_, add);
      }
      before += file->page_count();
    }
    is_first_ = false;
    return pages;
  }

 private:
  WrittenPages::Then then_;
  Descriptor userfaultfd_;
  std::vector<std::unique_ptr<TrackedFile>> files_;
  bool is_first_ = true;
};

}  // namespace

std::unique_ptr<DirtyTracker> MakeOutsideTracker(pid_t pid,
                                                 const std::vector<SharedMapping>& mappings,
                                                 bool has_own_tables) {
  return std::make_unique<OutsideTracker>(pid, mappings, has_own_tables);
}

}  // namespace dwcp
