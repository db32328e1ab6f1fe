// An in-memory `PageCache` (the pages that a host has already received), for fuzzing.
#pragma once
#include <map>
#include <vector>

#include "relay/frames.h"
#include "relay/page_cache.h"

namespace dwcp::relay {

class MapCache final : public PageCache {
  bool Read(const ContentHash& hash, uint8_t* out) override {
    const auto found = pages_.find(hash);
    if (found != pages_.end()) std::memcpy(out, found->second.data(), kPage);
    return found != pages_.end();
  }
  void Keep(const ContentHash& hash, const uint8_t* page) override {
    pages_[hash].assign(page, page + kPage);
  }
  std::map<ContentHash, std::vector<uint8_t>> pages_;
};

}  // namespace dwcp::relay
