// The content with which each page was sent last. The kernel reports a write to a huge page for all
// of its 512 small pages, and most of those have not changed.
//
// The page digest cannot decide this: a guest's record that ends with its own CRC32C keeps the
// page's digest whatever the record holds. The hash here has a key that never leaves this process.
#pragma once
#include <array>
#include <cstdint>

#include "memory/page_hash.h"
#include "memory/page_table.h"

namespace dwcp {

class SentPages {
 public:
  explicit SentPages(uint64_t page_count);

  // One thread's access. No two threads may note the same page at a time.
  class Notes {
   public:
    explicit Notes(SentPages* pages) : pages_(pages), hasher_(pages->key_.data()) {}
    // Notes `copy`, which nobody writes to, as the page's content. True when the content is new.
    bool Changed(uint64_t page, const uint8_t* copy);
    // The page goes as zeros, so any other content is new.
    void Forget(uint64_t page) { pages_->hashes_[page] = {}; }

   private:
    SentPages* pages_;
    PageHasher hasher_;
  };

 private:
  using Hash = std::array<uint8_t, kPageHashBytes>;
  std::array<uint8_t, kPageHashKeyBytes> key_;
  PageTable<Hash> hashes_;
};

}  // namespace dwcp
