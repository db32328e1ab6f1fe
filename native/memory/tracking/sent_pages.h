// The content with which each page was sent last. The kernel reports a write to a huge page for all
// of its 512 small pages, and most of those have not changed.
#pragma once
#include <cstdint>

#include "memory/page_digests.h"

namespace dwcp {

// No two threads may handle the same page at a time.
class SentPages {
 public:
  explicit SentPages(uint64_t page_count) : digests_(page_count) {}

  // True when the guest's page still has the noted content. A write during the call may go either
  // way, because the next scan reports that write.
  bool IsUnchanged(uint64_t page, const uint8_t* live) const {
    return digests_[page] != kNeverLanded && digests_[page] == digester_.Digest(live);
  }
  // `copy` is what travels, and nobody writes to it.
  void Note(uint64_t page, const uint8_t* copy) { digests_.Set(page, digester_.Digest(copy)); }
  // The page goes as zeros, so any other content is new.
  void Forget(uint64_t page) { digests_.Set(page, kNeverLanded); }

 private:
  // A key of its own, because the transfer may be unkeyed.
  const PageDigester digester_ = PageDigester::Random();
  PageDigests digests_;
};

}  // namespace dwcp
