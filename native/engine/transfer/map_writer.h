// Writes a chunk's page map, which lists the runs of pages that the chunk carries in full and the
// runs that are all zeros. Pages are added in ascending order.
#pragma once
#include <algorithm>
#include <cstdint>

#include "engine/frame.h"

namespace dwcp {

class MapWriter {
 public:
  explicit MapWriter(MapEntry* map) : map_(map) {}
  bool full() const { return count_ == kMapEntriesMax; }
  uint32_t count() const { return count_; }
  void Add(uint64_t page, bool zero) {
    if (count_ > 0) {
      MapEntry& last = map_[count_ - 1];
      if (last.zero() == zero && last.first_page + uint64_t{last.count()} == page) {
        last.count_and_zero++;
        return;
      }
    }
    map_[count_++] = MapEntry{static_cast<uint32_t>(page), 1 | (zero ? kZeroFlag : 0)};
  }
  // Splits a run if the number of entries is odd. The map then fills whole blocks of the cipher,
  // which makes encrypting the pages after it a tenth faster.
  void MakeEven() {
    if (count_ % 2 == 0) return;
    MapEntry* const end = map_ + count_;
    MapEntry* const run = std::find_if(map_, end, [](MapEntry each) { return each.count() > 1; });
    if (run == end) return;
    std::copy_backward(run, end, end + 1);
    run[0].count_and_zero -= run[0].count() - 1;
    run[1].first_page++;
    run[1].count_and_zero--;
    count_++;
  }

 private:
  static_assert(kMapEntriesMax % 2 == 0, "an odd map has room for one more entry");
  static constexpr uint32_t kZeroFlag = static_cast<uint32_t>(EntryKind::kZero) << 28;
  MapEntry* map_;
  uint32_t count_ = 0;
};

}  // namespace dwcp
