// Shared RAM: reads QEMU's file, and tracks QEMU's writes to it.
#include <chrono>
#include <sstream>

#include "memory/tracking/dirty_tracker.h"
#include "pages.h"

namespace dwcp::floor {
namespace {

// A guest that keeps rewriting the same pages may never get below the limit.
constexpr uint32_t kRoundsMax = 6;

class Shared final : public Pages {
 public:
  explicit Shared(const Plan& plan) : plan_(plan), pending_(plan.ram_bytes / kPageBytes) {}

  void Begin() override {
    const auto pid = static_cast<pid_t>(ReadNumber());
    const uint64_t address = ReadNumber();
    begun_ = Clock::now();
    std::ostringstream path;
    path << "/proc/" << pid << "/map_files/" << std::hex << address << '-'
         << address + plan_.ram_bytes;
    ram_ = MapFile(path.str(), plan_.ram_bytes);
    if (plan_.tracks) {
      tracker_ = MakeOutsideTracker(pid, {{{address, plan_.ram_bytes}, -1}}, false);
    } else {
      pending_.AddAll();
    }
  }

  bool Take(Batch* batch) override {
    while ((next_ = pending_.Next(next_)) == pending_.page_count()) {
      if (phase_ == Phase::kPaused) return false;
      Refill();
    }
    for (; next_ < pending_.page_count() && batch->pages.size() < kBatchPages;
         next_ = pending_.Next(next_)) {
      batch->pages.push_back({static_cast<uint32_t>(next_), ram_->page(next_)});
      pending_.Remove(next_);
    }
    batch->after = after_;
    batch->skips_zeros = phase_ == Phase::kFirstRound;
    batches_++;
    pages_taken_ += batch->pages.size();
    return true;
  }

  std::shared_ptr<Region> mapped() const override { return ram_; }

 private:
  using Clock = std::chrono::steady_clock;
  enum class Phase { kFirstRound, kResending, kPausing, kPaused };

  void Refill() {
    next_ = 0;
    // Tracking begins slice by slice, so that what the guest writes before then is sent only once.
    if (phase_ == Phase::kFirstRound && pages_taken_ < pending_.page_count())
      return (void)tracker_->TrackNextSlice(&pending_, false);
    after_ = batches_;
    if (phase_ == Phase::kPausing) ReadNumber();
    const uint64_t written = tracker_ ? tracker_->Scan(&pending_) : 0;
    const std::chrono::duration<double> spent = Clock::now() - begun_;
    if (phase_ == Phase::kPausing) {
      phase_ = Phase::kPaused;
    } else if (spent.count() * written / pages_taken_ > plan_.downtime_seconds &&
               ++rounds_ < kRoundsMax) {
      phase_ = Phase::kResending;
    } else {
      // This round is sent while QEMU pauses the VM.
      phase_ = Phase::kPausing;
      WriteLine("pause");
    }
  }

  const Plan& plan_;
  PageSet pending_;
  std::shared_ptr<Region> ram_;
  std::unique_ptr<DirtyTracker> tracker_;
  Phase phase_ = Phase::kFirstRound;
  Clock::time_point begun_;
  uint64_t next_ = 0, pages_taken_ = 0;
  uint32_t batches_ = 0, after_ = 0, rounds_ = 0;
};

}  // namespace

std::unique_ptr<Pages> SharedPages(const Plan& plan) { return std::make_unique<Shared>(plan); }

}  // namespace dwcp::floor
