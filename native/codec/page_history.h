// What a sender remembers of each page's last sent version: enough to find the cells that have
// changed since, and other pages with the same content. It keeps hashes, and no copies.
//
// Nothing here has to be right. The peer checks each page that it rebuilds against the page's
// digest, so a collision or an outdated entry only makes it ask for the whole page.
#pragma once
#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <mutex>
#include <optional>

#include "codec/delta.h"
#include "codec/duplicates.h"
#include "memory/page_digester.h"
#include "memory/page_table.h"

namespace dwcp {

// Thread-safe.
class PageHistory {
 public:
  // 64 GiB of pages, whose hashes take 2.1 GiB.
  static constexpr uint32_t kHashedPagesMax = 1 << 24;

  // Keeps hashes for up to `hashed_pages_max` pages. `digester` is the transfer's.
  PageHistory(uint64_t page_count, uint32_t hashed_pages_max, PageDigester digester);

  // Records `bytes`, which must not change meanwhile, as sent in chunk `seq`. Returns how they
  // differ from the last sent version, if that is known and the peer has acknowledged it.
  std::optional<ChangedCells> Advance(uint64_t page, uint64_t seq, uint64_t acked_seq,
                                      const uint8_t* bytes);
  // Call when the peer has refused the page, or when it is sent as a zero page.
  void Forget(uint64_t page);
  Duplicates& duplicates() { return duplicates_; }
  const PageDigester& digester() const { return digester_; }

 private:
  static constexpr size_t kStripes = 64;
  // In `entry_of_`: the page was never sent, or was sent and got no entry.
  static constexpr uint32_t kNever = 0, kSent = ~0u;

  struct Entry {
    GridHashes hashes;
    uint32_t seq;  // 0 if the hashes are void
  };

  std::mutex& StripeOf(uint64_t page) { return stripes_[page / 16 % kStripes]; }
  // Returns the value for `entry_of_`, which is kSent if there is no room.
  uint32_t Allocate(bool was_sent);

  const PageDigester digester_;
  // Its key never leaves this process. So a guest cannot aim at a collision, and one that happens
  // is independent of the digest that has to catch it.
  const PageDigester grid_hasher_ = PageDigester::Random();
  std::array<std::mutex, kStripes> stripes_;
  PageTable<uint32_t> entry_of_;  // for each page: its index in `entries_` plus 1, kNever or kSent
  // No entry is ever evicted: rounds go in page order, so each would go just before it is needed.
  PageTable<Entry> entries_;
  std::atomic<uint32_t> used_{0};
  Duplicates duplicates_;
};

}  // namespace dwcp
