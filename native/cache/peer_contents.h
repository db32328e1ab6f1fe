// The fingerprints of the pages that a peer says it has cached, indexed for lookup by the page
// encoder. Only the counters change after construction.
#pragma once
#include <atomic>
#include <memory>
#include <vector>

#include "cache/content_key.h"
#include "cache/content_summary.h"

namespace dwcp {

class PeerContents final : public ContentFilter {
 public:
  // `fingerprints` need not be sorted.
  PeerContents(std::shared_ptr<const ContentKey> key, std::vector<uint32_t> fingerprints);
  bool Holds(const uint8_t* bytes, PageCrc crc, ContentHash* hash) override;
  void Refused() override { refused_++; }

 private:
  bool HasFingerprint(uint32_t fingerprint) const;

  std::shared_ptr<const ContentKey> key_;
  std::vector<uint32_t> fingerprints_;
  // A blocked Bloom filter: a lookup reads one word. Every page is looked up, and a binary search
  // for each would cost more than computing its fingerprint.
  std::vector<uint64_t> bloom_;
  int shift_ = 31;
  std::atomic<uint64_t> named_{0};
  std::atomic<uint64_t> refused_{0};
};

}  // namespace dwcp
