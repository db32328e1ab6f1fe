// Finds where the destination QEMU has mapped its RAM blocks. QEMU loads a random first page into
// each, and the mapping that then begins with those bytes is the block. That tells blocks of one
// size apart, and needs no monitor, which libvirt does not offer during a migration.
#pragma once
#include <sys/types.h>

#include <array>
#include <optional>
#include <vector>

#include "qemu/pages/process_ram.h"
#include "qemu/stream_parser.h"

namespace dwcp::qemu {

class BlockFinder {
 public:
  BlockFinder(pid_t pid, uint32_t section, std::vector<RamBlock> blocks);
  // Call it whenever QEMU has read all of its input. Appends more input to `input`, or returns the
  // blocks. If it does neither, they were not found.
  std::optional<std::vector<MappedBlock>> Step(std::vector<uint8_t>* input);

 private:
  using Marker = std::array<uint8_t, 32>;
  std::vector<uint8_t> Section(bool has_markers) const;
  std::optional<std::vector<MappedBlock>> Find() const;

  const pid_t pid_;
  const uint32_t section_;
  const std::vector<RamBlock> blocks_;
  std::vector<Marker> markers_;
  int sections_written_ = 0;
};

}  // namespace dwcp::qemu
