// The last recorded digest of each page of a region. A page without one has the value kNeverLanded.
#pragma once
#include <atomic>
#include <cstdint>
#include <memory>

#include "memory/page_digester.h"
#include "memory/page_table.h"

namespace dwcp {

class PageDigests {
 public:
  explicit PageDigests(uint64_t page_count) : table_(std::make_shared<Table>(page_count)) {}
  PageDigests(PageDigests&&) = default;
  PageDigests& operator=(PageDigests&&) = default;
  // The same table rather than a copy, for a reader that outlives the writer. With `is_final`,
  // nothing changes it any more.
  PageDigests Share(bool is_final) const {
    if (is_final) table_->is_final = true;
    return *this;
  }
  PageDigest operator[](uint64_t page) const { return ~table_->inverted[page]; }
  void Set(uint64_t page, PageDigest digest) {
    if (!table_->is_final.load(std::memory_order_relaxed)) table_->inverted[page] = ~digest;
  }
  uint64_t size() const { return table_->inverted.size(); }

 private:
  static_assert(kNeverLanded == ~PageDigest{0},
                "an all-zero table must mean that no page has a digest");
  struct Table {
    explicit Table(uint64_t page_count) : inverted(page_count) {}
    PageTable<PageDigest> inverted;
    std::atomic<bool> is_final{false};
  };
  PageDigests(const PageDigests&) = default;

  std::shared_ptr<Table> table_;
};

}  // namespace dwcp
