// Page digests: the 64-bit keyed hash on which every decision about a page's content rests.
//
// The hash is NH (Black et al., "UMAC", 1999) under two independent keys. A pair-multiply-shift
// hash (Thorup, "High Speed Hashing for Integers and Strings", 2015) folds the two sums into 64
// bits. Two different pages have the same digest with a chance of at most 2^-63, whatever they
// hold, provided that the guest does not know the key.
//
// A CRC cannot do this job. A record that ends with its own CRC32C, as in ext4 and many databases,
// can change in any way and leave the CRC of its page unchanged.
#pragma once
#include <cstddef>
#include <cstdint>
#include <memory>

#include "memory/page_grid.h"

namespace dwcp {

using PageDigest = uint64_t;
constexpr PageDigest kNeverWritten = ~PageDigest{0};
constexpr size_t kDigestKeyBytes = 16;

// Cheap to copy, and safe to use on several threads at once.
class PageDigester {
 public:
  // Two hosts that use the same `key` get the same digests.
  static PageDigester Keyed(const uint8_t* key);
  // For digests that never leave this process.
  static PageDigester Random();
  // Uses a key of zeros, where the hosts share none. Equal digests then prove nothing, because
  // anybody can make pages that collide.
  static PageDigester Public();

  bool is_secret() const { return is_secret_; }
  PageDigest Digest(const void* page) const;
  // Faster than `Digest` for each of these consecutive pages.
  void DigestPages(const uint8_t* pages, size_t count, PageDigest* digests) const;
  // Copies `page`, which must not change meanwhile, and returns its digest. Reads it only once.
  PageDigest CopyAndDigest(void* target, const void* page) const;
  // Two different rows, or columns, have the same hash with a chance below 2^-30.
  GridHashes HashGrid(const void* page) const;
  // The same results without SIMD, for tests.
  PageDigest DigestScalar(const void* page) const;
  GridHashes HashGridScalar(const void* page) const;
  PageDigest zero_page_digest() const { return zero_page_digest_; }

  struct Key;

 private:
  PageDigester(std::shared_ptr<const Key> key, bool is_secret);

  std::shared_ptr<const Key> key_;
  bool is_secret_;
  PageDigest zero_page_digest_;
};

}  // namespace dwcp
