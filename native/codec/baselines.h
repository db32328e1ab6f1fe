// The sender's copies of sent pages, so that a page's next version can go as a delta. The store is
// bounded: pages that change repeatedly evict pages that were sent once.
#pragma once
#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <mutex>
#include <vector>

#include "codec/duplicates.h"
#include "memory/page_digester.h"
#include "memory/page_table.h"
#include "memory/region.h"

namespace dwcp {

// A delta is made only against the page's last sent version, and only once the peer has
// acknowledged that version.
class Baselines {
 public:
  // Keeps up to `bytes_max` of sent pages.
  Baselines(uint64_t page_count, uint64_t bytes_max, PageDigester digester);
  Baselines(const Baselines&) = delete;
  Baselines& operator=(const Baselines&) = delete;

  // Records `bytes` as sent in chunk `seq`. Writes the delta to `out` (kDeltaBytesMax) and the
  // base's digest to `base`. Returns the delta's length, or -1 for no delta. Thread-safe.
  // Most pages are never sent again, so without `has_time` few are copied when first sent.
  int Advance(uint64_t page, uint64_t seq, uint64_t acked_seq, const uint8_t* bytes,
              PageDigest digest, uint8_t* out, PageDigest* base, bool has_time);
  Duplicates& duplicates() { return duplicates_; }
  // Forgets the last sent version of a page, so that no delta is based on it. Call this after the
  // peer refused the page, or after it was sent as a zero page.
  void Forget(uint64_t page);
  // The keyed hash with which the receiver checks a page that it rebuilt from a delta or copied
  // from another page.
  const PageDigester& digester() const { return digester_; }
  uint64_t page_count() const { return slot_of_.size(); }
  uint64_t bytes() const { return used_.load(std::memory_order_relaxed) * uint64_t{kPageBytes}; }

 private:
  static constexpr size_t kStripes = 16;
  // Special values in `slot_of_`. kNever: the page was never sent. kSent: it was sent, but that
  // version is not stored, so no delta can be based on it.
  static constexpr uint32_t kNever = 0, kSent = ~0u;
  static constexpr uint32_t kNoSlot = ~0u;
  static constexpr uint32_t kProbesMax = 16;
  // The pages that are copied when first sent even without time to spare: 16 MiB.
  static constexpr uint32_t kAlwaysKept = 4096;

  struct Slot {
    uint64_t seq = 0;
    PageDigest digest = 0;
    uint32_t page = 0;
    bool used = false;
    bool changed = false;      // changed since the eviction clock hand last passed
    uint32_t place = kNoSlot;  // the copy's page in the arena, assigned at first use
  };
  struct Stripe {
    std::mutex mutex;
    uint32_t first = 0, filled = 0, hand = 0;
    std::vector<uint32_t> free;  // slots of forgotten pages
  };

  Stripe& StripeOf(uint64_t page) { return stripes_[page / 16 % kStripes]; }
  const uint8_t* Sent(uint32_t slot) const { return arena_->page(slots_[slot].place); }
  void Copy(uint32_t slot, const uint8_t* bytes);
  // Allocates an index in `slots_` for a page. Another page is evicted only for a page that was
  // `sent_before`. Returns slots_.size() if no index is available.
  uint32_t Claim(Stripe& stripe, bool sent_before);

  const PageDigester digester_;
  uint32_t slots_per_stripe_;
  std::array<Stripe, kStripes> stripes_;
  PageTable<uint32_t> slot_of_;  // for each page: its index in `slots_` plus 1, kNever or kSent
  std::vector<Slot> slots_;
  Duplicates duplicates_;
  std::shared_ptr<Region> arena_;  // holds the copies; memory is allocated as it fills
  std::atomic<uint32_t> used_{0};
};

}  // namespace dwcp
