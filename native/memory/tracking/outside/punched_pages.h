// PunchedPages: the pages of a shared file that turned to zeros because a hole was punched.
//
// The page tables of the process that uses the file do not show a punch: the write protection
// outlives the page. SEEK_HOLE does not show it reliably either, because any read through a mapping
// fills the hole with a page of zeros, and because hugetlbfs reports no holes.
//
// But a punch removes the page from every mapping of the file. So this class keeps a mapping of its
// own that nobody reads. It maps each page before the page is sent, and a page that has left this
// mapping since was punched. A page that the kernel swapped out looks the same, and is merely sent
// once more.
#pragma once
#include <cstdint>
#include <memory>
#include <optional>

#include "memory/page_set.h"
#include "memory/tracking/descriptor.h"
#include "memory/tracking/written_pages.h"

namespace dwcp {

// Detects pages of a file that were zeroed by punching a hole. Only pages that hold data can be
// watched, so the caller must already be tracking writes in order to learn when a hole gets data.
// All methods throw std::system_error. Threads may watch and scan different blocks of a PageSet at
// the same time.
class PunchedPages {
 public:
  // Duplicates `fd`, which must be open for reading and writing.
  PunchedPages(int fd, uint64_t size_bytes);

  uint64_t pages_per_huge_page() const { return pages_per_huge_page_; }
  const PageSet& watched() const { return watched_; }
  // The first page from `page` on that is not a hole, or else the file's number of pages.
  uint64_t NextData(uint64_t page) const;
  uint64_t AllocatedPages() const;

  // Watches every page that has data. Call it once, before anything else.
  void WatchAll();
  // Watches those of the pages that have data and are not watched yet. The caller must read these
  // pages afterwards.
  void Watch(uint64_t first_page, uint64_t page_count);
  // Passes to `found` the watched pages in which a hole was punched, and stops watching them.
  void Scan(uint64_t first_page, uint64_t end, const WrittenPages::Found& found);

 private:
  struct Unmap {
    uint64_t size_bytes;
    void operator()(uint8_t* data) const;
  };

  void Isolate();
  void WatchSmallPages(uint64_t page, uint64_t end);
  void WatchHugePages(uint64_t page, uint64_t end);
  bool Map(uint64_t first_page, uint64_t page_count);

  Descriptor file_;
  // How many small pages make up one huge page if the file is on hugetlbfs; otherwise 0.
  uint64_t pages_per_huge_page_;
  std::unique_ptr<uint8_t, Unmap> mapping_;
  PageSet watched_;
  std::optional<Descriptor> userfaultfd_;
  std::optional<WrittenPages> entries_;
};

}  // namespace dwcp
