// An even sample of a guest's pages. It tells which parts of a disk the guest has cached: each disk
// page that is found in it stands for `stride()` pages of memory.
#pragma once
#include <algorithm>
#include <vector>

#include "memory/region.h"

namespace dwcp::disk {

class MemorySample {
 public:
  // The guest may write meanwhile. Throws std::system_error.
  explicit MemorySample(const Region& memory)
      : stride_(std::max(kStrideMin, memory.page_count() / kPagesMax)) {
    const PageVisitor add = [this](uint64_t, uint64_t, const uint8_t* bytes) {
      if (!IsZeroPage(bytes)) crcs_.push_back(CrcOfPage(bytes));
    };
    for (uint64_t first = 0; first + stride_ <= memory.page_count(); first += stride_) {
      // A fixed offset would see only the same page of each of the guest's aligned allocations.
      const uint64_t page = first + (first * 0x9e3779b97f4a7c15u >> 32) % stride_;
      memory.VisitData(page, page + 1, add);
    }
    std::sort(crcs_.begin(), crcs_.end());
  }

  uint64_t stride() const { return stride_; }
  bool Has(PageCrc crc) const { return std::binary_search(crcs_.begin(), crcs_.end(), crc); }

 private:
  static constexpr uint64_t kStrideMin = 16, kPagesMax = 8192;

  const uint64_t stride_;
  std::vector<PageCrc> crcs_;
};

}  // namespace dwcp::disk
