// Leaves the hot pages out of one pass of QEMU over the RAM. They have changed since QEMU began to
// track them, so its next pass has them again. The migration does not rely on that: a page that has
// not come again by the end of the RAM is read from the paused VM.
#pragma once
#include <memory>
#include <optional>
#include <vector>

#include "memory/page_queue.h"
#include "writes/look_ahead.h"

namespace dwcp::qemu {

class DeferredPages {
 public:
  // `ram` reads QEMU's memory, and its pages have the same numbers as in the queue.
  explicit DeferredPages(std::shared_ptr<Region> ram);

  // Takes every page that is read from QEMU, and removes the hot ones.
  void Filter(std::vector<PageQueue::Page>* pages);
  // Does a bounded part of the search for hot pages. Returns false if there is nothing to do.
  bool Search();
  bool empty() const { return deferred_.Next(read_end_) == deferred_.page_count(); }
  // Reads as many deferred pages as fit into `buffer`. Returns false if the RAM is unreadable.
  bool Read(uint8_t* buffer, size_t buffer_bytes, std::vector<PageQueue::Page>* pages);

 private:
  bool Defers(const PageQueue::Page& page);

  const std::shared_ptr<Region> ram_;
  std::optional<LookAhead> look_ahead_;  // until the pass ends
  std::optional<uint32_t> last_page_;
  uint64_t unchanged_pages_ = 0;
  PageSet deferred_;
  uint64_t read_end_ = 0;  // no earlier page is deferred
};

}  // namespace dwcp::qemu
