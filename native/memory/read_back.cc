#include "memory/read_back.h"

#include <algorithm>
#include <mutex>
#include <vector>

#include "memory/parallel.h"

namespace dwcp {
namespace {

// What a thread takes at a time.
constexpr uint64_t kSlicePages = 2048;
// Starting a thread takes about as long as reading these.
constexpr uint64_t kThreadPagesMin = 512;
constexpr uint64_t kThreadsMax = 8;

enum class Expected { kNothing, kZeros, kData };

}  // namespace

PageReader ReaderOf(std::shared_ptr<Region> region) {
  return [region](uint64_t first, uint64_t end, bool skips_holes, const PageVisitor& visit) {
    const auto read = [&](uint64_t page) { visit(page, region->page(page)); };
    if (skips_holes) return region->ForEachDataPage(first, end, read);
    for (uint64_t page = first; page < end; page++) read(page);
  };
}

PageSet FindChangedPages(const PageReader& read, const PageDigests& recorded,
                         const PageDigester& digester, const PageSet& pages) {
  PageSet changed(pages.page_count());
  std::mutex changed_mutex;
  const PageVisitor compare = [&](uint64_t page, const uint8_t* bytes) {
    if (digester.Digest(bytes) == recorded[page]) return;
    std::lock_guard<std::mutex> lock(changed_mutex);
    changed.Add(page);
  };
  const auto expected_at = [&](uint64_t page) {
    const PageDigest digest = recorded[page];
    if (digest == kNeverWritten) return Expected::kNothing;
    return digest == digester.zero_page_digest() ? Expected::kZeros : Expected::kData;
  };
  const auto read_run = [&](uint64_t first, uint64_t count) {
    for (uint64_t end = first + count, next; first < end; first = next) {
      const Expected expected = expected_at(first);
      for (next = first + 1; next < end && expected_at(next) == expected;) next++;
      if (expected != Expected::kNothing) read(first, next, expected == Expected::kZeros, compare);
    }
  };
  std::vector<uint64_t> slices;
  for (uint64_t page = 0; (page = pages.NextIn(page, pages.page_count())) < pages.page_count();) {
    slices.push_back(page);
    page = std::min(page + kSlicePages, pages.page_count());
  }
  const uint64_t threads = std::min(kThreadsMax, pages.Size() / kThreadPagesMin);
  ForEachInParallel(slices.size(), threads, [&](uint64_t i) {
    pages.ForEachRun(slices[i], std::min(slices[i] + kSlicePages, pages.page_count()), read_run);
  });
  return changed;
}

}  // namespace dwcp
