// Writes a chunk's page map, which lists the runs of pages that the chunk carries in full and the
// runs that are all zeros. Pages are added in ascending order.
#pragma once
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

 private:
  static constexpr uint32_t kZeroFlag = static_cast<uint32_t>(EntryKind::kZero) << 28;
  MapEntry* map_;
  uint32_t count_ = 0;
};

}  // namespace dwcp
