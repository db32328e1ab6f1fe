// Pages that came to this host before, in disks or in memory. All connections share the cache.
#pragma once
#include <memory>
#include <mutex>
#include <string>

#include "cache/content_store.h"

namespace dwcp::relay {

// The key is no secret: hashes travel only on sealed links, and so a source needs no set-up.
inline const std::shared_ptr<const ContentKey>& PageKey() {
  static const uint8_t kName[] = "the pages that dwcp's relays carry";
  static const auto key = std::make_shared<const ContentKey>(kName, sizeof kName);
  return key;
}

class PageCache {
 public:
  virtual ~PageCache() = default;
  // True only when `out` has this hash, whatever `Keep` was given.
  virtual bool Read(const ContentHash& hash, uint8_t* out) = 0;
  virtual void Keep(const ContentHash& hash, const uint8_t* page) = 0;
};

class StoredPageCache final : public PageCache {
 public:
  // Throws what ContentStore::Open throws.
  StoredPageCache(const std::string& directory, uint64_t bytes_max)
      : store_(ContentStore::Open(directory, bytes_max, PageKey())) {}

  bool Read(const ContentHash& hash, uint8_t* out) override { return store_->Read(hash, out); }
  // A full disk costs later hits and nothing else. Relays exchange no fingerprints.
  void Keep(const ContentHash& hash, const uint8_t* page) override {
    std::lock_guard<std::mutex> lock(appending_);
    store_->Append(page, {hash, 0});
  }

 private:
  std::shared_ptr<ContentStore> store_;
  std::mutex appending_;
};

}  // namespace dwcp::relay
