// Content caches for the two engines of a test. Each removes its directory when it is destroyed.
#pragma once
#include <filesystem>
#include <memory>
#include <string>
#include <utility>

#include "cache/content_filler.h"
#include "cache/content_store.h"

namespace dwcp {

// One engine's content cache. It is small, so that evictions happen.
class Cache {
 public:
  explicit Cache(std::string directory)
      : directory_(std::move(directory)),
        store_(ContentStore::Open(directory_, kCacheBytes, Key())),
        filler_(store_) {}
  ~Cache() {
    filler_.Stop();
    store_.reset();
    std::filesystem::remove_all(directory_);
  }
  const std::shared_ptr<ContentStore>& store() { return store_; }
  // Fills the cache in the background, while later test rounds run.
  void Keep(std::shared_ptr<Region> region) { filler_.Keep(std::move(region)); }
  uint64_t hits() { return store_->counters().hits; }

 private:
  static constexpr uint64_t kCacheBytes = 4u << 20;
  static std::shared_ptr<const ContentKey> Key() {
    static constexpr uint8_t secret[kContentSecretBytesMin] = {1};
    return std::make_shared<const ContentKey>(secret, sizeof secret);
  }
  std::string directory_;
  std::shared_ptr<ContentStore> store_;
  ContentFiller filler_;
};

struct Caches {
  Cache listening, dialling;
};

}  // namespace dwcp
