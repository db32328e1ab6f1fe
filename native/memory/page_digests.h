// The last recorded digest of each page of a region. A page without one has the value
// kNeverWritten.
#pragma once
#include <atomic>
#include <cstdint>
#include <memory>

#include "memory/page_digester.h"
#include "memory/page_table.h"

namespace dwcp {

class PageDigests {
 public:
  PageDigests(uint64_t page_count, const PageDigester& digester)
      : table_(std::make_shared<Table>(page_count, digester.zero_page_digest())) {}
  PageDigests(PageDigests&&) = default;
  PageDigests& operator=(PageDigests&&) = default;
  // The same table rather than a copy, for a reader that outlives the writer. With `is_final`,
  // nothing changes it any more.
  PageDigests Share(bool is_final) const {
    if (is_final) table_->is_final = true;
    return *this;
  }
  PageDigest operator[](uint64_t page) const {
    const PageDigest inverted = table_->inverted[page];
    return inverted == 0 && WasZeros(page) ? table_->zero_page_digest : ~inverted;
  }
  void Set(uint64_t page, PageDigest digest) {
    if (table_->is_final.load(std::memory_order_relaxed)) return;
    if (digest == table_->zero_page_digest || digest == kNeverWritten) {
      if (WasZeros(page) != (digest != kNeverWritten)) {
        __atomic_fetch_xor(&table_->zeros[page / 64], BitOf(page), __ATOMIC_RELAXED);
      }
      table_->inverted.Reset(page);
    } else {
      table_->inverted[page] = ~digest;
    }
  }
  // See PageTable::ExpectWrites.
  void ExpectWrites(uint64_t first, uint64_t end) {
    if (table_->is_final.load(std::memory_order_relaxed)) return;
    table_->inverted.ExpectWrites(first, end);
  }
  uint64_t size() const { return table_->inverted.size(); }

 private:
  static_assert(kNeverWritten == ~PageDigest{0},
                "an all-zero table must mean that no page has a digest");
  struct Table {
    Table(uint64_t page_count, PageDigest zero_page_digest)
        : inverted(page_count), zeros(page_count / 64 + 1), zero_page_digest(zero_page_digest) {}
    PageTable<PageDigest> inverted;
    // A bit for each page of zeros, which needs no entry in `inverted`. An entry overrides its bit.
    PageTable<uint64_t> zeros;
    const PageDigest zero_page_digest;
    std::atomic<bool> is_final{false};
  };
  PageDigests(const PageDigests&) = default;
  static uint64_t BitOf(uint64_t page) { return uint64_t{1} << (page % 64); }
  bool WasZeros(uint64_t page) const {
    return (__atomic_load_n(&table_->zeros[page / 64], __ATOMIC_RELAXED) & BitOf(page)) != 0;
  }

  std::shared_ptr<Table> table_;
};

}  // namespace dwcp
