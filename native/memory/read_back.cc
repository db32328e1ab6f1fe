#include "memory/read_back.h"

#include <algorithm>
#include <mutex>
#include <vector>

#include "memory/parallel.h"

namespace dwcp {
namespace {

// What a thread takes at a time.
constexpr uint64_t kSlicePages = 2048;
// A thread is worth starting only for several times its own cost.
constexpr uint64_t kThreadPagesMin = 2048;

void Append(std::vector<PageRun>* runs, uint64_t page) {
  if (runs->empty() || runs->back().first + runs->back().count != page) runs->push_back({page, 0});
  runs->back().count++;
}

}  // namespace

PageReader ReaderOf(std::shared_ptr<Region> region) {
  return [region](const std::vector<PageRun>& runs, bool skips_holes, const PageVisitor& visit) {
    for (const auto [first, count] : runs) {
      if (skips_holes) {
        region->VisitData(first, first + count, visit);
      } else {
        visit(first, count, region->page(first));
      }
    }
  };
}

PageSet FindChangedPages(const PageReader& read, const PageDigests& recorded,
                         const PageDigester& digester, const PageSet& pages) {
  PageSet changed(pages.page_count());
  std::mutex changed_mutex;
  const PageVisitor compare = [&](uint64_t first, uint64_t count, const uint8_t* bytes) {
    PageDigest found[kSlicePages];
    digester.DigestPages(bytes, count, found);
    for (uint64_t i = 0; i < count; i++) {
      if (found[i] == recorded[first + i]) continue;
      std::lock_guard<std::mutex> lock(changed_mutex);
      changed.Add(first + i);
    }
  };
  const auto read_slice = [&](uint64_t start) {
    std::vector<PageRun> data, zeros;
    const auto sort = [&](uint64_t first, uint64_t count) {
      for (uint64_t page = first; page < first + count; page++) {
        const PageDigest digest = recorded[page];
        if (digest != kNeverWritten)
          Append(digest == digester.zero_page_digest() ? &zeros : &data, page);
      }
    };
    pages.ForEachRun(start, std::min(start + kSlicePages, pages.page_count()), sort);
    read(data, false, compare);
    read(zeros, true, compare);
  };
  std::vector<uint64_t> slices;
  for (uint64_t page = 0; (page = pages.NextIn(page, pages.page_count())) < pages.page_count();) {
    slices.push_back(page);
    page = std::min(page + kSlicePages, pages.page_count());
  }
  const uint64_t threads = std::min(BackgroundThreadsMax(), pages.Size() / kThreadPagesMin);
  ForEachInParallel(slices.size(), threads, [&](uint64_t i) { read_slice(slices[i]); });
  return changed;
}

}  // namespace dwcp
