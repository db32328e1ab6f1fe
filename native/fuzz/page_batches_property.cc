// Tests how a batch's pages are shared out to streams. Built with sanitizers by
// scripts/sanitize.mjs.
#include <cstdio>
#include <map>
#include <random>

#include "core/page_batches.h"

namespace {

using dwcp::PageBatches;
using dwcp::PageSet;

constexpr uint64_t kHugePagePages = PageBatches::kHugePagePages;
constexpr int kStreams = 4;

PageSet RandomPages(std::mt19937* random) {
  PageSet pages(1 + (*random)() % (40 * kHugePagePages));
  const uint64_t percent = 1 + (*random)() % 120;
  for (uint64_t page = 0; page < pages.page_count(); page++) {
    if ((*random)() % 100 < percent) pages.Add(page);
  }
  return pages;
}

// Streams take chunks in a random order. One of them may stop permanently, as a broken one does.
void ShareOut(PageSet unsent, std::mt19937* random) {
  PageBatches batches(unsent.page_count());
  batches.Add(unsent, PageBatches::kNoSliceLimit, 0);
  const uint64_t chunk_pages = 1 + (*random)() % 1024, stops_at_seq = (*random)() % 50;
  const uint64_t end = unsent.End();
  std::map<uint64_t, int> stream_of_huge_page;
  bool has_unassigned_pages = true;
  uint64_t seq = 0;
  while (batches.HasWork()) {
    const int stream = static_cast<int>((*random)() % (kStreams - (seq >= stops_at_seq)));
    const PageBatches::Slice slice = batches.Take(chunk_pages, stream);
    uint64_t page = slice.first;
    for (uint64_t i = 0; i < chunk_pages && page < slice.end; i++, page = slice.After(page)) {
      DWCP_CHECK(unsent.Has(page), "a page is sent once");
      unsent.Remove(page);
      const int owner = stream_of_huge_page.emplace(page / kHugePagePages, stream).first->second;
      DWCP_CHECK(owner == stream || !has_unassigned_pages, "a huge page stays with one stream");
    }
    DWCP_CHECK(page > slice.first, "a chunk is not empty");
    has_unassigned_pages = has_unassigned_pages && slice.end < end;
    batches.Built(slice, page, 0, ++seq);
  }
  DWCP_CHECK(unsent.Size() == 0, "every page is sent");
  DWCP_CHECK(batches.TakeCompletedBatches(seq) == 1, "the batch completes with its last chunk");
}

}  // namespace

int main() {
  int batches = 0;
  for (std::mt19937 random(1); batches < 300; batches++) ShareOut(RandomPages(&random), &random);
  std::printf("page_batches_property: batches=%d\n", batches);
}
