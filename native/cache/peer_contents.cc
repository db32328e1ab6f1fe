#include "cache/peer_contents.h"

#include <algorithm>

namespace dwcp {
namespace {

// A page that the peer reported as cached is sent as a hash, and the peer refuses the hash if it
// has since evicted the page. After this many refusals, hashes are sent only while the peer accepts
// at least a quarter of them.
constexpr uint64_t kRefusalsTolerated = 1024;
// Fingerprints per Bloom filter word, two bits each. This gives about 5 % false positives.
constexpr size_t kPerWord = 8;
constexpr int kWordBitsMax = 20;

uint64_t BitsOf(uint32_t fingerprint) {
  return uint64_t{1} << fingerprint % 64 | uint64_t{1} << (fingerprint >> 6) % 64;
}

}  // namespace

PeerContents::PeerContents(std::shared_ptr<const ContentKey> key,
                           std::vector<uint32_t> fingerprints)
    : key_(std::move(key)), fingerprints_(std::move(fingerprints)) {
  std::sort(fingerprints_.begin(), fingerprints_.end());
  int bits = 1;
  while (bits < kWordBitsMax && (kPerWord << bits) < fingerprints_.size()) bits++;
  shift_ = 32 - bits;
  bloom_.assign(size_t{1} << bits, 0);
  for (const uint32_t fingerprint : fingerprints_) {
    bloom_[fingerprint >> shift_] |= BitsOf(fingerprint);
  }
}

bool PeerContents::HasFingerprint(uint32_t fingerprint) const {
  const uint64_t wanted = BitsOf(fingerprint);
  if ((bloom_[fingerprint >> shift_] & wanted) != wanted) return false;
  return std::binary_search(fingerprints_.begin(), fingerprints_.end(), fingerprint);
}

bool PeerContents::Holds(const uint8_t* bytes, PageCrc crc, ContentHash* hash) {
  if (fingerprints_.empty()) return false;
  const uint32_t wanted = ShortFingerprint(key_->Fingerprint(crc));
  if (!HasFingerprint(wanted)) return false;
  if (refused_ > kRefusalsTolerated && refused_ > named_ / 4 * 3) return false;
  named_++;
  *hash = key_->Hash(bytes);
  return true;
}

}  // namespace dwcp
