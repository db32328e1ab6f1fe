// Write tracking for a process that does not cooperate. A userfaultfd is created inside that
// process and moved into the agent. If the agent dies, tracking ends and the process is unchanged.
#include <algorithm>
#include <cerrno>
#include <system_error>

#include "memory/tracking/descriptor.h"
#include "memory/tracking/dirty_tracker.h"
#include "memory/tracking/outside/foreign_userfaultfd.h"
#include "memory/tracking/outside/tracked_file.h"
#include "memory/tracking/write_tracking.h"

namespace dwcp {
namespace {

constexpr uint64_t kSlices = 16;

class OutsideTracker : public DirtyTracker {
 public:
  OutsideTracker(pid_t pid, const std::vector<SharedMapping>& mappings, bool has_own_tables)
      : userfaultfd_(FetchUserfaultfd(pid), "userfaultfd") {
    std::vector<WatchedRange> ranges;
    for (const SharedMapping& mapping : mappings) ranges.push_back(mapping.range);
    WatchWrites(userfaultfd_.fd(), ranges);
    for (const SharedMapping& mapping : mappings) {
      files_.push_back(
          std::make_unique<TrackedFile>(pid, userfaultfd_.fd(), mapping, has_own_tables));
      page_count_ += files_.back()->page_count();
    }
  }

  const char* backend() const override { return "pagemap-scan"; }

  uint64_t Scan(PageSet* into) override {
    return Collect(into, [](TrackedFile& file, auto& found, uint64_t) { file.Scan(false, found); });
  }

  uint64_t ScanPaused(PageSet* into) override {
    return Collect(into, [](TrackedFile& file, auto& found, uint64_t) { file.Scan(true, found); });
  }

  Slice TrackNextSlice(PageSet* into, bool skips_holes) override {
    uint64_t total = 0;
    for (const auto& file : files_) total += file->PagesToTrack(skips_holes);
    const uint64_t wanted = std::max<uint64_t>(1, (total + kSlices - 1) / kSlices);
    const uint64_t passed_before = PassedPages();
    const uint64_t added = Collect(into, [&](TrackedFile& file, auto& found, uint64_t pages) {
      if (pages < wanted) file.TrackMore(wanted - pages, skips_holes, found);
    });
    sliced_pages_ += added;
    const uint64_t estimate = total > sliced_pages_ ? total - sliced_pages_ : 1;
    return {PassedPages() - passed_before - added, std::min(estimate, page_count_ - PassedPages())};
  }

  void Stop() override { files_.clear(); }

 private:
  // Calls `work(file, found, pages found so far)` for each file, and returns the number of pages.
  template <typename Work>
  uint64_t Collect(PageSet* into, const Work& work) {
    if (page_count_ > into->page_count()) {
      throw std::system_error(EINVAL, std::generic_category(),
                              "the file has more pages than the page set");
    }
    uint64_t pages = 0;
    uint64_t before = 0;
    const TrackedFile::Found found = [&](uint64_t first, uint64_t count) {
      into->AddRange(before + first, count);
      pages += count;
    };
    for (const auto& file : files_) {
      work(*file, found, pages);
      before += file->page_count();
    }
    return pages;
  }

  uint64_t PassedPages() const {
    uint64_t pages = 0;
    for (const auto& file : files_) pages += file->passed_pages();
    return pages;
  }

  Descriptor userfaultfd_;
  std::vector<std::unique_ptr<TrackedFile>> files_;
  uint64_t page_count_ = 0;
  uint64_t sliced_pages_ = 0;
};

}  // namespace

std::unique_ptr<DirtyTracker> MakeOutsideTracker(pid_t pid,
                                                 const std::vector<SharedMapping>& mappings,
                                                 bool has_own_tables) {
  return std::make_unique<OutsideTracker>(pid, mappings, has_own_tables);
}

}  // namespace dwcp
