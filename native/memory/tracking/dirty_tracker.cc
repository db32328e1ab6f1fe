#include "memory/tracking/dirty_tracker.h"

#include "memory/page_digester.h"
#include "memory/page_table.h"
#include "memory/tracking/written_pages.h"

namespace dwcp {
namespace {

class PagemapTracker : public DirtyTracker {
 public:
  PagemapTracker(pid_t pid, uint64_t address, const std::shared_ptr<Region>& region)
      : written_(pid, address), page_count_(region->page_count()) {}

  const char* backend() const override { return "pagemap-scan"; }

  uint64_t Scan(PageSet* into) override {
    const uint64_t written =
        written_.Scan(0, page_count_, WrittenPages::AfterScan::kProtect,
                      [into](uint64_t first, uint64_t count) { into->AddRange(first, count); });
    if (!is_first_) return written;
    is_first_ = false;
    into->AddAll();
    return page_count_;
  }

 private:
  WrittenPages written_;
  uint64_t page_count_;
  bool is_first_ = true;
};

class RehashTracker : public DirtyTracker {
 public:
  explicit RehashTracker(std::shared_ptr<Region> region)
      : region_(std::move(region)), digests_(region_->page_count()) {}

  const char* backend() const override { return "rehash"; }

  uint64_t Scan(PageSet* into) override {
    uint64_t changed = 0;
    for (uint64_t page = 0; page < region_->page_count(); ++page) {
      const PageDigest digest = digester_.Digest(region_->page(page));
      if (!is_first_ && digest == digests_[page]) continue;
      digests_[page] = digest;
      into->Add(page);
      ++changed;
    }
    is_first_ = false;
    return changed;
  }

 private:
  std::shared_ptr<Region> region_;
  const PageDigester digester_ = PageDigester::Random();
  PageTable<PageDigest> digests_;
  bool is_first_ = true;
};

}  // namespace

std::unique_ptr<DirtyTracker> MakePagemapTracker(pid_t pid, uint64_t address,
                                                 std::shared_ptr<Region> region) {
  return std::make_unique<PagemapTracker>(pid, address, region);
}

std::unique_ptr<DirtyTracker> MakeRehashTracker(std::shared_ptr<Region> region) {
  return std::make_unique<RehashTracker>(std::move(region));
}

}  // namespace dwcp
