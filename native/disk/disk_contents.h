// Deduplicates guest memory against the guest's disk. If the destination has the disk or can read
// it, a memory page that is also on the disk (as the page cache is) is sent as a 32-byte reference:
//
// disk token (8 bytes), disk page number (8), keyed hash of the page (16)
//
// The source keeps the index. The destination reads the referenced disk page and checks the hash.
// On a mismatch it refuses the page, which is then resent in full.
#pragma once
#include <array>

#include "codec/content.h"
#include "memory/page_hash.h"
#include "memory/page_table.h"

namespace dwcp::disk {

// A 16-byte hash key, followed by 8 bytes that identify the disk in references to its pages. The
// destination generates one for each disk of each migration.
using DiskSecret = std::array<uint8_t, kPageHashKeyBytes + 8>;

class DiskContents {
 public:
  // The index has room for `page_count` pages. The destination needs none.
  DiskContents(const DiskSecret& secret, uint64_t page_count);
  // Record adds a disk page to the index, unless the index is full. Name looks up a memory page in
  // the index and makes a reference to the disk page. Any threads may call both. Two Record calls
  // that race for one entry lose a page, which is then sent whole.
  void Record(uint64_t page, PageCrc crc);
  bool Name(const uint8_t* bytes, PageCrc crc, ContentHash* name) const;

  // Whether `name` refers to this disk, to which page, and whether `bytes` are what it means.
  bool Knows(const ContentHash& name) const;
  static uint64_t PageOf(const ContentHash& name);
  bool Matches(const ContentHash& name, const uint8_t* bytes) const;

 private:
  struct alignas(8) Slot {
    uint32_t tag;  // derived from the page's CRC; 0 marks a free entry
    uint32_t page;
  };
  // Returns the index of the hash table entry with this CRC, or else of a free entry. Returns the
  // table's size if it finds neither.
  uint64_t Find(PageCrc crc) const;
  Slot Load(uint64_t at) const;
  ContentHash NameOf(uint64_t page, const uint8_t* bytes) const;

  const DiskSecret secret_;
  PageTable<Slot> slots_;
};

}  // namespace dwcp::disk
