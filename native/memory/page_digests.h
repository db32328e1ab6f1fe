// The last recorded digest of each page of a region. A page without one has the value kNeverLanded.
#pragma once
#include <cstdint>

#include "memory/page_digester.h"
#include "memory/page_table.h"

namespace dwcp {

class PageDigests {
 public:
  explicit PageDigests(uint64_t page_count) : inverted_(page_count) {}
  PageDigest operator[](uint64_t page) const { return ~inverted_[page]; }
  void Set(uint64_t page, PageDigest digest) { inverted_[page] = ~digest; }
  uint64_t size() const { return inverted_.size(); }
  void Copy(uint64_t first, uint64_t count, PageDigest* to) const {
    for (uint64_t i = 0; i < count; i++) to[i] = (*this)[first + i];
  }

 private:
  static_assert(kNeverLanded == ~PageDigest{0},
                "an all-zero table must mean that no page has a digest");
  PageTable<PageDigest> inverted_;
};

}  // namespace dwcp
