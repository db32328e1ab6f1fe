#include "qemu/pages/block_finder.h"

#include <sys/uio.h>

#include <algorithm>
#include <random>

#include "qemu/pages/process_mappings.h"
#include "qemu/stream_format.h"
#include "qemu/stream_writer.h"

namespace dwcp::qemu {
namespace {

struct Mapping {
  uint64_t start, end;
  bool is_anonymous;
};

// The writable mappings. The kernel may split a block, so each one's `end` and `is_anonymous` take
// in those that directly follow it.
std::vector<Mapping> WritableMappings(pid_t pid) {
  std::vector<Mapping> all;
  for (const ProcessMapping& each : ReadMappings(pid)) {
    if (each.is_writable) all.push_back({each.start, each.end, each.inode == 0});
  }
  for (size_t i = all.size(); i-- > 1;) {
    if (all[i - 1].end != all[i].start) continue;
    all[i - 1].end = all[i].end;
    all[i - 1].is_anonymous = all[i - 1].is_anonymous && all[i].is_anonymous;
  }
  return all;
}

}  // namespace

BlockFinder::BlockFinder(pid_t pid, uint32_t section, std::vector<RamBlock> blocks)
    : pid_(pid), section_(section), blocks_(std::move(blocks)), markers_(blocks_.size()) {
  std::random_device random;
  for (Marker& marker : markers_) {
    for (uint8_t& byte : marker) byte = static_cast<uint8_t>(random());
  }
}

// QEMU reads the second, empty section only when it has loaded the first. So it cannot still be
// writing a marker when the real page arrives.
std::optional<std::vector<MappedBlock>> BlockFinder::Step(std::vector<uint8_t>* input) {
  if (sections_written_ == 2) return Find();
  const std::vector<uint8_t> section = Section(/*has_markers=*/sections_written_++ == 0);
  input->insert(input->end(), section.begin(), section.end());
  return std::nullopt;
}

std::vector<uint8_t> BlockFinder::Section(bool has_markers) const {
  ByteOutput out;
  out.U8(kTypeSectionPart);
  out.Be32(section_);
  for (size_t i = 0; has_markers && i < blocks_.size(); i++) {
    out.Be64(kFlagPage);
    out.Str8(blocks_[i].name);
    out.Bytes(markers_[i].data(), markers_[i].size());
    out.bytes.resize(out.bytes.size() + kTargetPageBytes - markers_[i].size());
  }
  out.Be64(kFlagEndOfRecords);
  out.U8(kTypeFooter);
  out.Be32(section_);
  return std::move(out.bytes);
}

std::optional<std::vector<MappedBlock>> BlockFinder::Find() const {
  const std::vector<Mapping> mappings = WritableMappings(pid_);
  std::vector<MappedBlock> found;
  for (size_t i = 0; i < blocks_.size(); i++) {
    const auto is_block = [&](const Mapping& mapping) {
      Marker first{};
      const iovec to{first.data(), first.size()};
      const iovec from{reinterpret_cast<void*>(mapping.start), first.size()};
      return mapping.end - mapping.start >= blocks_[i].bytes &&
             process_vm_readv(pid_, &to, 1, &from, 1, 0) > 0 && first == markers_[i];
    };
    const auto mapping = std::find_if(mappings.begin(), mappings.end(), is_block);
    if (mapping == mappings.end()) return std::nullopt;
    found.push_back({mapping->start, blocks_[i].bytes / kTargetPageBytes, mapping->is_anonymous});
  }
  return found;
}

}  // namespace dwcp::qemu
