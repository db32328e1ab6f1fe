// A cache of the disk and memory pages that this host has received. All connections share it.
#pragma once
#include <memory>
#include <mutex>
#include <string>

#include "cache/content_store.h"

namespace dwcp::relay {

// The key for hashing cached pages. It is public, so that a source host needs no configuration. The
// hashes travel only on encrypted links.
inline const std::shared_ptr<const ContentKey>& PageKey() {
  static const uint8_t kName[] = "the pages that dwcp's relays carry";
  static const auto key = std::make_shared<const ContentKey>(kName, sizeof kName);
  return key;
}

class PageCache {
 public:
  virtual ~PageCache() = default;
  // Returns true only if the page in `out` has this hash, even if Keep was given a wrong page.
  virtual bool Read(const ContentHash& hash, uint8_t* out) = 0;
  virtual void Keep(const ContentHash& hash, const uint8_t* page) = 0;
};

class StoredPageCache final : public PageCache {
 public:
  // Throws what ContentStore::Open throws.
  StoredPageCache(const std::string& directory, uint64_t bytes_max)
      : store_(ContentStore::Open(directory, bytes_max, PageKey())) {}

  bool Read(const ContentHash& hash, uint8_t* out) override { return store_->Read(hash, out); }
  // Stores a page in the cache. A write error is ignored, because it only causes a later cache
  // miss. The 0 is the store's page fingerprint, which this cache does not use.
  void Keep(const ContentHash& hash, const uint8_t* page) override {
    std::lock_guard<std::mutex> lock(appending_);
    store_->Append(page, {hash, 0});
  }

 private:
  std::shared_ptr<ContentStore> store_;
  std::mutex appending_;
};

}  // namespace dwcp::relay
