// RAM blocks in the memory of a QEMU process, read and written from outside. Their pages are
// numbered through all blocks, in order.
#pragma once
#include <sys/types.h>

#include <shared_mutex>
#include <vector>

#include "memory/process_reader.h"
#include "memory/read_back.h"
#include "memory/region.h"
#include "qemu/pages/tmpfs_mapping.h"

namespace dwcp::qemu {

struct MappedBlock {
  uint64_t address;
  uint64_t pages;
  // The mapping has no file, so a page that is neither present nor swapped out is zero.
  bool is_anonymous;
  // ProcessRam looks this up itself.
  std::optional<TmpfsMapping> tmpfs = std::nullopt;
};

class ProcessRam final : public PageFile {
 public:
  ProcessRam(pid_t pid, std::vector<MappedBlock> blocks);
  ~ProcessRam() override;

  const std::vector<MappedBlock>& blocks() const { return blocks_; }
  uint64_t size_bytes() const;
  int Read(uint64_t page, uint8_t* to) override;
  int Write(uint64_t first, uint64_t count, const uint8_t* bytes) override;
  int Clear(uint64_t first, uint64_t count) override;
  // A PageReader.
  void Visit(const std::vector<PageRun>& runs, bool skips_holes, const PageVisitor& visit) const;
  // Waits for the writes in progress, and ignores all later ones. A page that is resent late must
  // not undo what the devices or the guest have written since. Returns false if a write found
  // the process gone. Such a write is no error, because its death is noticed and reported
  // elsewhere.
  bool StopWrites();

 private:
  // Calls `work(block, address, count)` for each block's part of the pages, until one fails.
  template <typename Work>
  int ForEachPart(uint64_t first, uint64_t count, Work work) const;
  template <typename Work>
  int Change(uint64_t first, uint64_t count, Work work);
  int WriteAt(uint64_t address, uint64_t count, const uint8_t* bytes) const;
  // As `reader->Add`, but leaves out the pages that are known to be zeros.
  void AddData(const MappedBlock& block, uint64_t first, uint64_t count, uint64_t address,
               ProcessReader* reader) const;

  const pid_t pid_;
  const std::vector<MappedBlock> blocks_;
  // These stay with the process even if its id is reused.
  const int memory_fd_, pagemap_fd_;
  std::shared_mutex write_mutex_;
  bool are_writes_stopped_ = false;
  std::atomic<bool> is_gone_{false};
};

}  // namespace dwcp::qemu
