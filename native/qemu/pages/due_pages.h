// The pages that wait to be written to the destination QEMU, either as zero pages or from the
// buffer in which this host received them. A page that is added several times is written once.
#pragma once
#include <cstddef>
#include <cstdint>
#include <vector>

#include "memory/page_set.h"

namespace dwcp::qemu {

// The page numbers to write in one RAM section of QEMU's migration stream.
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
  // Takes the next section's pages. Zero pages go first and separately, so that the time they take
  // does not distort the measured rate of data pages.
  RamPart Take();
  void Clear();

 private:
  static void Move(PageSet* from, uint64_t* cursor, size_t most, std::vector<uint32_t>* to);

  PageSet pages_;
  PageSet zeros_;  // disjoint from `pages_`
  uint64_t page_count_ = 0, zero_count_ = 0;
  uint64_t next_page_ = 0, next_zero_ = 0;  // where the next search starts
};

}  // namespace dwcp::qemu
