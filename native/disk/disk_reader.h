// Makes one pass over the disk of a running QEMU, and copies the pages that the migration's
// destination lacks into a memory buffer, a limited amount per call.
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
  std::shared_ptr<Region> region;  // scratch memory as large as the disk
  std::string socket_path;
  std::string export_name;
  // Selects the pages to copy. With a dirty bitmap: the dirty pages. Otherwise, with a survey (the
  // hashes of the destination's image): the pages that differ. With neither: all non-zero pages.
  // The pass frees the hashes behind it.
  std::string bitmap;
  std::shared_ptr<PageHashes> page_hashes;
  std::shared_ptr<DiskContents> contents;  // indexes each page that is read; may be null
};

class DiskReader {
 public:
  // Throws std::system_error on failure. So does the Next method.
  explicit DiskReader(Pass pass);
  // Examines about `bytes_max` more bytes and adds the selected pages to `pages`. Returns the
  // number of bytes examined, which is less than `bytes_max` at the end of the disk.
  uint64_t Next(PageSet* pages, uint64_t bytes_max);
  void Cancel() { client_.Cancel(); }

 private:
  // Each of these two methods advances towards page `end`, and returns how many pages it examined.
  uint64_t ReadPages(uint64_t end, PageSet* pages);
  uint64_t SkipPages(uint64_t end, PageSet* pages);
  // Whether the destination needs this page. A null `bytes` means a zero page.
  bool IsNeeded(uint64_t page, const uint8_t* bytes) const;

  const Pass pass_;
  NbdClient client_;
  const std::shared_ptr<Region> buffer_;
  uint64_t next_page_ = 0;
};

}  // namespace dwcp::disk
