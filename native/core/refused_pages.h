// Tracks the pages that a receiver refused and that have not been resent yet. The chunk of a
// refused page is still acknowledged, so sequence numbers alone do not show that a transfer is
// complete.
#pragma once
#include <algorithm>
#include <atomic>
#include <cstdint>

#include "memory/page_table.h"

namespace dwcp {

// The pages that the receiver refused and that the sender still has to resend. No two threads may
// handle the same page at a time.
class RefusedPages {
 public:
  explicit RefusedPages(uint64_t page_count) : refused_in_(page_count) {}

  bool empty() const { return count_ == 0; }
  bool Has(uint64_t page) const { return !empty() && refused_in_[page] != 0; }

  void Refused(uint64_t page, uint64_t seq) {
    if (refused_in_[page] == 0) count_++;
    refused_in_[page] = std::max(refused_in_[page], seq);
  }

  // Call when chunk `seq` has written the page. The page then no longer needs resending, unless it
  // was refused in a later chunk.
  void MarkWritten(uint64_t page, uint64_t seq) {
    if (!Has(page) || seq < refused_in_[page]) return;
    refused_in_[page] = 0;
    count_--;
  }

 private:
  PageTable<uint64_t> refused_in_;  // the newest chunk that was refused for the page; 0 for none
  std::atomic<uint64_t> count_{0};
};

}  // namespace dwcp
