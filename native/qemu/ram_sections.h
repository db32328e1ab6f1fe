// Generates the RAM sections of a migration stream for the destination QEMU, from the memory region
// in which received pages are buffered (`staging`).
#pragma once
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "memory/region.h"
#include "qemu/pages/due_pages.h"
#include "qemu/pages/fed_pages.h"

namespace dwcp::qemu {

// How many data pages and zero pages a section contains.
struct Written {
  uint64_t pages = 0, zeros = 0;
};

class RamSections {
 public:
  RamSections(std::shared_ptr<Region> staging, FedPages* fed)
      : staging_(std::move(staging)), fed_(fed) {}

  // Reads the names and sizes of the VM's RAM blocks from a kControlLayout message. Returns false
  // if the message is invalid, or the blocks do not fit in the region that buffers received pages.
  bool ReadLayout(const uint8_t* bytes, size_t count);
  uint64_t page_count() const { return page_count_; }  // 0 before the layout is known
  // Appends one section to `out`.
  Written Write(const RamPart& part, std::vector<uint8_t>* out);
  void WriteEnd(std::vector<uint8_t>* out);
  // Resets the output state, for when the destination QEMU is replaced by a new one.
  void Restart();

 private:
  struct Block {
    std::string name;
    uint64_t first_page;
    uint64_t page_count;
  };
  void WriteRecord(uint64_t page, bool zero, size_t* block, std::vector<uint8_t>* out);

  std::shared_ptr<Region> staging_;
  FedPages* fed_;
  std::vector<Block> blocks_;
  uint64_t page_count_ = 0;
  uint32_t section_ = 0;
  int named_block_ = -1;  // the block that QEMU assumes for a record without a name
};

}  // namespace dwcp::qemu
