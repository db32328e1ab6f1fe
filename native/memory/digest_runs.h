// The digests of consecutive pages, with long repeats stored once. Memory that was never used then
// costs neither JavaScript nor the link anything for each of its pages.
#pragma once
#include <cstdint>
#include <vector>

#include "memory/page_digester.h"

namespace dwcp {

struct DigestRuns {
  struct Run {
    uint32_t page_count;
    // Either `page_count`, or 1 if all pages of the run have the same digest.
    uint32_t digest_count;
  };
  // A run has a cost of its own, which a shorter repeat would not pay for.
  static constexpr uint32_t kRepeatPagesMin = 64;

  // `digest_of(i)` is the digest of the i-th page.
  template <typename DigestOf>
  static DigestRuns Fold(uint32_t page_count, const DigestOf& digest_of) {
    DigestRuns folded;
    for (uint32_t page = 0, end; page < page_count; page = end) {
      const PageDigest digest = digest_of(page);
      for (end = page + 1; end < page_count && digest_of(end) == digest;) end++;
      folded.Append(digest, end - page);
    }
    return folded;
  }

  // Adds `count` pages that have the same digest.
  void Append(PageDigest digest, uint32_t count) {
    if (count >= kRepeatPagesMin) {
      runs.push_back({count, 1});
      digests.push_back(digest);
      return;
    }
    if (runs.empty() || runs.back().page_count != runs.back().digest_count) runs.push_back({0, 0});
    runs.back().page_count += count;
    runs.back().digest_count += count;
    for (uint32_t i = 0; i < count; i++) digests.push_back(digest);
  }

  std::vector<Run> runs;
  std::vector<PageDigest> digests;
};

}  // namespace dwcp
