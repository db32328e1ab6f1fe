// Pages of a guest's memory that lie on its disk as well, such as its page cache, go by name once
// the disk is at the destination:
//
//   | the disk's token, 8 | page of the disk, 8 | keyed hash of the bytes, 16 |
//
// The source keeps the index, since the source reads the disk anyway. The destination reads the
// named page and checks its hash. A page that has changed is refused, and comes whole.
#pragma once
#include <array>
#include <atomic>
#include <memory>

#include "codec/content.h"
#include "disk/open_image.h"

namespace dwcp::disk {

// Drawn by the destination for one disk and one move: the key of hashes, then the token.
using DiskSecret = std::array<uint8_t, kPageHashKeyBytes + 8>;

class DiskContents {
 public:
  // At the source.
  DiskContents(const DiskSecret& secret, uint64_t page_count);
  // By one thread, before the first Name. A full index leaves the page out.
  void Note(uint64_t page, PageCrc crc);
  bool Name(const uint8_t* bytes, PageCrc crc, ContentHash* name) const;

  // At the destination.
  DiskContents(const DiskSecret& secret, std::shared_ptr<OpenImage> image);
  // False also once the image has proven slower than a link.
  bool Read(const ContentHash& name, uint8_t* out) const;

 private:
  struct Slot {
    uint32_t tag;  // 0: free
    uint32_t page;
  };
  // The slot of this CRC, or a free slot, or else the number of slots.
  uint64_t Find(PageCrc crc) const;
  ContentHash NameOf(uint64_t page, const uint8_t* bytes) const;

  const DiskSecret secret_;
  PageTable<Slot> slots_;
  const std::shared_ptr<OpenImage> image_;
  // The time that reads have taken beyond their allowance.
  mutable std::atomic<int64_t> overdue_us_{0};
};

}  // namespace dwcp::disk
