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
    uint32_t listed = 0;
    const auto end_list = [&] {
      if (listed > 0) folded.runs.push_back({listed, listed});
      listed = 0;
    };
    for (uint32_t page = 0, end; page < page_count; page = end) {
      const PageDigest digest = digest_of(page);
      for (end = page + 1; end < page_count && digest_of(end) == digest;) end++;
      if (end - page < kRepeatPagesMin) {
        for (uint32_t at = page; at < end; at++) folded.digests.push_back(digest);
        listed += end - page;
        continue;
      }
      end_list();
      folded.runs.push_back({end - page, 1});
      folded.digests.push_back(digest);
    }
    end_list();
    return folded;
  }

  std::vector<Run> runs;
  std::vector<PageDigest> digests;
};

}  // namespace dwcp
