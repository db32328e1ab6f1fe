// Finds a page that the peer already has under another number. The peer checks the digest again
// before it copies.
//
// Verification uses the same digests, so it would not notice a collision among millions of pages.
// A duplicate must therefore have the same CRC too.
#pragma once
#include <algorithm>
#include <array>
#include <cstdint>
#include <mutex>
#include <optional>

#include "core/reuse.h"
#include "memory/page_digester.h"
#include "memory/page_kernels.h"
#include "memory/page_table.h"

namespace dwcp {

// Thread-safe.
class Duplicates {
 public:
  explicit Duplicates(uint64_t page_count)
      : buckets_(std::min(kBucketsMax, page_count / 3 + 1)), tag_of_(page_count) {
    buckets_.UseHugePages();
  }

  // Records that `page` is sent with this digest in chunk `seq`. Returns another page that was last
  // sent with the same digest, if the peer has acknowledged it.
  std::optional<uint32_t> RecordAndFind(uint64_t page, PageDigest digest, PageCrc crc, uint64_t seq,
                                        uint64_t acked_seq) {
    SetTag(page, TagOf(digest));
    const uint64_t at = (digest >> 32) % buckets_.size();
    std::lock_guard<std::mutex> lock(stripes_[at % kStripes]);
    Bucket& bucket = buckets_[at];
    Entry* place = &bucket[page % bucket.size()];
    for (Entry& entry : bucket) {
      if (entry.digest != digest || entry.crc != crc) {
        if (entry.seq == 0) place = &entry;
        continue;
      }
      // An unacknowledged page keeps its entry, for later duplicates.
      if (entry.seq != 0 && entry.page != page && Tag(entry.page) == TagOf(digest)) {
        return MayUseAsBase(entry.seq, acked_seq) ? std::optional(entry.page) : std::nullopt;
      }
      place = &entry;
      break;
    }
    // A sequence number that does not fit leaves the entry free.
    *place = {digest, crc, static_cast<uint32_t>(page), seq >> 32 ? 0 : static_cast<uint32_t>(seq)};
    return std::nullopt;
  }

  // The peer no longer has what was last recorded for this page, or never got it.
  void Forget(uint64_t page) {
    if (Tag(page) != 0) SetTag(page, 0);
  }

 private:
  // At most 96 MiB, for 12 GiB of pages. Beyond that, newer pages replace older ones.
  static constexpr uint64_t kBucketsMax = 1 << 20;
  static constexpr size_t kStripes = 64;
  struct Entry {
    PageDigest digest;
    PageCrc crc;
    uint32_t page;
    uint32_t seq;  // 0 marks a free entry
  };
  using Bucket = std::array<Entry, 4>;

  static uint16_t TagOf(PageDigest digest) { return static_cast<uint16_t>(digest >> 8 | 1); }
  uint16_t Tag(uint64_t page) const { return __atomic_load_n(&tag_of_[page], __ATOMIC_RELAXED); }
  void SetTag(uint64_t page, uint16_t tag) {
    __atomic_store_n(&tag_of_[page], tag, __ATOMIC_RELAXED);
  }

  std::array<std::mutex, kStripes> stripes_;
  PageTable<Bucket> buckets_;
  // Some bits of each page's last digest, to tell that an entry is outdated. A rare mistake only
  // makes the peer refuse the page.
  PageTable<uint16_t> tag_of_;
};

}  // namespace dwcp
