// Pages that the waiting QEMU is to get next: as they are in staging, or as zeros. Each goes once,
// however often it is said.
#pragma once
#include <cstddef>
#include <cstdint>
#include <vector>

#include "memory/page_set.h"

namespace dwcp::qemu {

// The pages of one RAM section.
struct RamPart {
  std::vector<uint32_t> pages;
  std::vector<uint32_t> zeros;
  bool empty() const { return pages.empty() && zeros.empty(); }
};

class DuePages {
 public:
  explicit DuePages(uint64_t page_count) : pages_(page_count), zeros_(page_count) {}

  // Pages from `end` on belong to no RAM block and are left out.
  void Add(const PageSet& pages, const PageSet& zeros, uint64_t end);
  void Add(uint32_t page);
  bool empty() const { return page_count_ + zero_count_ == 0; }
  uint64_t page_count() const { return page_count_; }
  uint64_t zero_count() const { return zero_count_; }
  // Zeros go first and alone, so that their time does not spoil the measured rate of pages.
  RamPart Take();
  void Clear();

 private:
  static void Move(PageSet* from, uint64_t* cursor, size_t most, std::vector<uint32_t>* to);

  PageSet pages_;
  PageSet zeros_;  // none of `pages_`
  uint64_t page_count_ = 0, zero_count_ = 0;
  uint64_t next_page_ = 0, next_zero_ = 0;  // where to look on
};

}  // namespace dwcp::qemu
