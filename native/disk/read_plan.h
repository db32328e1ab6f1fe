// The order in which a disk is read for its index, and where that ends. Most of a disk is not in
// the guest's page cache, and what is lies in runs. So the disk is cut into zones, and a pass reads
// one stripe of each. A zone is read whole as soon as a stripe shows a cached page. The other zones
// get further passes, for as long as a pass saves more time than it takes. This class does no I/O.
#pragma once
#include <cstdint>
#include <deque>
#include <utility>

namespace dwcp::disk {

class ReadPlan {
 public:
  static constexpr uint32_t kStripes = 16;
  struct Zone {
    uint64_t first_page;
    uint32_t read_stripes;
  };

  // `stride` is that of the MemorySample.
  explicit ReadPlan(uint64_t stride) : stride_(stride) {}

  // A stripe that is all cached has about four pages in the sample.
  uint64_t stripe_pages() const { return 4 * stride_; }
  uint64_t zone_pages() const { return kStripes * stripe_pages(); }

  uint64_t NextStripe(Zone zone) const { return FirstPageOf(zone, PassOf(zone.read_stripes)); }

  // Calls `read(first, count)` for the zone's unread pages, in order and in long runs.
  template <typename Read>
  void ForEachUnreadRun(Zone zone, const Read& read) const {
    for (uint32_t first = 0, end; first < kStripes; first = end + 1) {
      for (end = first; end < kStripes && PassOf(end) >= zone.read_stripes;) end++;
      if (end > first) read(FirstPageOf(zone, first), (end - first) * stripe_pages());
    }
  }

  // Records a zone in which no cached page has shown yet.
  void Postpone(Zone zone) {
    if (zone.read_stripes < kStripes) postponed_.push_back(zone);
  }
  void Found(uint64_t sampled_pages) { found_pages_ += sampled_pages * stride_; }
  void Spent(uint64_t cpu_us) { spent_us_ += cpu_us; }

  // Ends a pass, and returns the zones of the next. A reference saves the wire `page_us`.
  std::deque<Zone> NextPass(double page_us) {
    const bool has_paid = static_cast<double>(std::exchange(found_pages_, 0)) * page_us >
                          static_cast<double>(std::exchange(spent_us_, 0));
    if (++passes_ >= kPassesMin && !has_paid) postponed_.clear();
    return std::exchange(postponed_, {});
  }

 private:
  // One pass can miss a file by chance.
  static constexpr uint32_t kPassesMin = 2;

  // The pass that reads a stripe, and equally the stripe that a pass reads: 7 times 7 is 1 modulo
  // 16. Successive ones lie far apart.
  static uint32_t PassOf(uint32_t stripe) { return stripe * 7 % kStripes; }
  uint64_t FirstPageOf(Zone zone, uint32_t stripe) const {
    return zone.first_page + stripe * stripe_pages();
  }

  const uint64_t stride_;
  std::deque<Zone> postponed_;
  uint64_t found_pages_ = 0, spent_us_ = 0;
  uint32_t passes_ = 0;
};

}  // namespace dwcp::disk
