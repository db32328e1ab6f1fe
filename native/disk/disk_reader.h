// One pass over the disk of a running QEMU: the pages that the destination lacks go into a region,
// some at a time.
#pragma once
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "disk/disk_contents.h"
#include "disk/nbd_client.h"
#include "disk/open_image.h"

namespace dwcp::disk {

struct Pass {
  std::shared_ptr<Region> region;  // scratch memory with a page for each of the disk
  std::string socket_path;
  std::string export_name;
  // With a bitmap its dirty pages are wanted. Otherwise the pages that differ from the survey are,
  // and without a survey those that are not zeros.
  std::string bitmap;
  std::shared_ptr<Survey> survey;
  std::shared_ptr<DiskContents> contents;  // hears of each page that is read; may be null
};

class DiskReader {
 public:
  // Throws std::system_error, as Next does.
  explicit DiskReader(Pass pass);
  // Looks at about `bytes_max` more and adds the wanted pages to `pages`. Answers the bytes looked
  // at: fewer than `bytes_max` at the end of the disk.
  uint64_t Next(PageSet* pages, uint64_t bytes_max);
  void Cancel() { client_.Cancel(); }

 private:
  // The extent in which `next_page_` begins.
  const Extent& CurrentExtent();
  // Both go on to `end`, and answer how many pages they looked at.
  uint64_t ReadPages(uint64_t end, PageSet* pages);
  uint64_t SkipPages(uint64_t end, PageSet* pages);
  // Null `bytes` are zeros.
  bool IsLacking(uint64_t page, const uint8_t* bytes) const;

  const Pass pass_;
  NbdClient client_;
  const std::shared_ptr<Region> buffer_;
  std::vector<Extent> extents_;
  size_t extent_ = 0;
  uint64_t next_page_ = 0;
};

}  // namespace dwcp::disk
