// The content with which each page was sent last. The kernel reports a write to a huge page for all
// of its 512 small pages, and most of those have not changed.
//
// The page digest cannot decide this: a guest's record that ends with its own CRC32C keeps the
// page's digest whatever the record holds. The hash here is NH (Black et al., "UMAC", 1999) under
// two keys that never leave this process. Two different pages collide with a chance of 2^-64 at
// most.
#pragma once
#include <array>
#include <cstdint>

#include "memory/page_table.h"
#include "memory/region.h"

namespace dwcp {

// No two threads may handle the same page at a time.
class SentPages {
 public:
  using Hash = std::array<uint64_t, 2>;
  using Key = std::array<uint32_t, kPageBytes / sizeof(uint32_t)>;

  explicit SentPages(uint64_t page_count);

  // True when the guest's page still has the noted content. A write during the call may go either
  // way, because the next scan reports that write.
  bool IsUnchanged(uint64_t page, const uint8_t* live) const {
    return hashes_[page] != Hash{} && hashes_[page] == HashOf(live);
  }
  // `copy` is what travels, and nobody writes to it.
  void Note(uint64_t page, const uint8_t* copy) { hashes_[page] = HashOf(copy); }
  // The page goes as zeros, so any other content is new.
  void Forget(uint64_t page) { hashes_[page] = {}; }

 private:
  Hash HashOf(const uint8_t* page) const;

  std::array<Key, 2> keys_;
  PageTable<Hash> hashes_;
};

}  // namespace dwcp
