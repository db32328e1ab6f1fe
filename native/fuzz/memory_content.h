// An in-memory page cache for tests, used by both sender and receiver. It can tell the sender that
// a page is cached when it is not, to test that the receiver refuses a reference to such a page.
#pragma once
#include <atomic>
#include <cstring>
#include <map>
#include <mutex>
#include <set>
#include <vector>

#include "codec/content.h"
#include "memory/region.h"

namespace dwcp {

class MemoryContent final : public ContentSource, public ContentFilter {
 public:
  bool Read(const ContentHash& hash, uint8_t* out) override {
    std::lock_guard<std::mutex> lock(mutex_);
    const auto found = pages_.find(hash);
    if (found == pages_.end()) return false;
    std::memcpy(out, found->second.data(), kPageBytes);
    served++;
    return true;
  }
  bool Holds(const uint8_t*, PageCrc crc, ContentHash* hash) override {
    std::lock_guard<std::mutex> lock(mutex_);
    if (advertised_.count(crc) == 0) return false;
    *hash = HashOf(crc);
    return true;
  }
  void Refused() override { refused++; }
  // Makes the sender believe that the receiver has cached this page. The page is actually stored
  // only if `is_stored` is true.
  void Learn(const uint8_t* page, bool is_stored) {
    std::lock_guard<std::mutex> lock(mutex_);
    const PageCrc crc = CrcOfPage(page);
    advertised_.insert(crc);
    if (is_stored) pages_[HashOf(crc)] = std::vector<uint8_t>(page, page + kPageBytes);
  }
  std::atomic<uint64_t> served{0}, refused{0};

 private:
  static ContentHash HashOf(PageCrc crc) {
    ContentHash hash{};
    std::memcpy(hash.data(), &crc, sizeof crc);
    return hash;
  }
  std::mutex mutex_;
  std::set<PageCrc> advertised_;
  std::map<ContentHash, std::vector<uint8_t>> pages_;
};

}  // namespace dwcp
