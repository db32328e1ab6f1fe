// Makes one pass over the disk of a running QEMU, and copies the pages that the migration's
// destination lacks into a memory buffer, a limited amount per call.
#pragma once
#include <array>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "disk/disk_contents.h"
#include "disk/nbd_client.h"
#include "disk/open_image.h"

namespace dwcp::disk {

struct Pass {
  std::shared_ptr<Region> region;  // scratch memory as large as the disk
  std::string socket_path;
  std::string export_name;
  std::string bitmap;                      // selects the dirty pages; if empty, all non-zero pages
  std::shared_ptr<DiskContents> contents;  // indexes each page that is read; may be null
  std::optional<DiskSecret> secret;        // of the survey, if the pass is compared with one
};

class DiskReader {
 public:
  // Throws std::system_error on failure. So do ReadAhead and Next.
  explicit DiskReader(Pass pass);
  // Reads about `bytes_max` more bytes while the destination is still making its survey, and
  // returns how many: fewer at the end of the disk. With a secret it hashes them, and Next reads
  // only those that differed. That misses later writes, so a dirty bitmap must be recording them.
  uint64_t ReadAhead(uint64_t bytes_max);
  // Selects the pages that differ from a survey instead. The pass frees the hashes behind it.
  void CompareWith(std::shared_ptr<PageHashes> survey) { survey_ = std::move(survey); }
  // Examines about `bytes_max` more bytes and adds the selected pages to `pages`. Returns the
  // number of bytes examined, which is less than `bytes_max` at the end of the disk.
  uint64_t Next(PageSet* pages, uint64_t bytes_max);
  void Cancel() { client_.Cancel(); }

 private:
  using Hash = std::array<uint8_t, kPageHashBytes>;
  // The next pages that are read together, or that need no read.
  struct Stretch {
    uint64_t end;
    bool must_read;
  };
  Stretch StretchFrom(uint64_t page);
  // Reads and indexes pages, and calls `visit(page, bytes)` for each. Null means a zero page.
  template <typename Visit>
  void Read(uint64_t first, uint64_t end, const Visit& visit);
  // Each of these two methods advances towards page `end`, and returns how many pages it examined.
  uint64_t ReadPages(uint64_t end, PageSet* pages);
  uint64_t SkipPages(uint64_t end, PageSet* pages);
  // Whether the destination needs this page. A null `bytes` means a zero page.
  bool IsNeeded(uint64_t page, const uint8_t* bytes) const;
  bool WasHashedEqual(uint64_t page) const;

  const Pass pass_;
  NbdClient client_;
  const std::shared_ptr<Region> buffer_;
  std::shared_ptr<PageHashes> survey_;
  std::optional<PageTable<Hash>> own_hashes_;  // of the pages before `read_ahead_end_`
  uint64_t read_ahead_end_ = 0, next_page_ = 0;
};

}  // namespace dwcp::disk
