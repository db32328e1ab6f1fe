// Records a hash of the last content written to each page of a disk, under a key that no guest
// knows. libvirt's mirror writes 64 KiB for each page that a guest changed, and these hashes show
// which of its pages really differ.
#pragma once
#include <openssl/rand.h>

#include <algorithm>
#include <array>
#include <map>

#include "memory/page_hash.h"
#include "relay/frames.h"

namespace dwcp::relay {

class DiskLedger {
 public:
  DiskLedger() : hasher_(DrawKey().data()) {}

  // Records the page's hash for `offset`. Returns false if the disk already has this content there.
  bool Changes(uint64_t offset, const uint8_t* page) {
    Hash hash;
    hasher_.Hash(page, hash.data());
    Hash& recorded_hash = GroupOf(offset / kPage / kGroupPages)[offset / kPage % kGroupPages];
    if (recorded_hash == hash) return false;
    recorded_hash = hash;
    return true;
  }

  // Forgets every page that these bytes touch.
  void Forget(uint64_t offset, uint64_t bytes) {
    const uint64_t first = offset / kPage, end = (offset + bytes + kPage - 1) / kPage;
    for (auto at = groups_.lower_bound(first / kGroupPages); at != groups_.end(); ++at) {
      const uint64_t base = at->first * kGroupPages;
      if (base >= end) return;
      std::fill(at->second.begin() + (std::max(first, base) - base),
                at->second.begin() + std::min(end - base, kGroupPages), Hash{});
    }
  }

 private:
  static constexpr uint64_t kGroupPages = 256;
  // 256 MiB of hashes, for 64 GiB of a disk.
  static constexpr size_t kGroupsMax = 65536;
  using Hash = std::array<uint8_t, kPageHashBytes>;  // zeros: unknown
  using Group = std::array<Hash, kGroupPages>;

  static std::array<uint8_t, kPageHashKeyBytes> DrawKey() {
    std::array<uint8_t, kPageHashKeyBytes> key;
    Require(RAND_bytes(key.data(), key.size()) == 1,
            "OpenSSL cannot generate random bytes on this host");
    return key;
  }

  Group& GroupOf(uint64_t number) {
    if (groups_.size() == kGroupsMax && groups_.count(number) == 0) {
      // Evict round-robin, so that a range that the guest keeps writing stays for a whole cycle.
      auto leaving = groups_.upper_bound(evicted_);
      if (leaving == groups_.end()) leaving = groups_.begin();
      evicted_ = leaving->first;
      groups_.erase(leaving);
    }
    return groups_[number];
  }

  PageHasher hasher_;
  std::map<uint64_t, Group> groups_;
  uint64_t evicted_ = 0;
};

}  // namespace dwcp::relay
