// Finds the writes that a QEMU with faulty dirty tracking left out of its migration stream. It
// keeps a digest of each page in the stream, and compares those with the RAM of the paused VM.
#pragma once
#include <sys/types.h>

#include <vector>

#include "memory/page_digester.h"
#include "memory/page_queue.h"
#include "memory/page_table.h"

namespace dwcp::qemu {

class RamRescan {
 public:
  struct Range {
    uint64_t address;  // in QEMU
    uint32_t first_page;
    uint32_t pages;
  };

  // `skips_unsent` leaves out the pages that QEMU never sent. With virtio-mem they are unplugged,
  // and reading them would take long and could allocate them.
  RamRescan(pid_t pid, std::vector<Range> ranges, uint64_t page_count, bool skips_unsent);
  void RecordSent(const std::vector<PageQueue::Page>& pages);
  bool is_done() const { return unscanned_.empty() && changed_.empty(); }
  // Does a bounded part of the work, and returns changed pages, which it has read into `buffer`.
  // Throws std::system_error.
  std::vector<PageQueue::Page> Step(const PageQueue::Buffer& buffer);

 private:
  struct ChangedPage {
    uint32_t number;
    uint64_t address;
  };
  void ScanSlice();
  void Compare(Range range);

  const pid_t pid_;
  const PageDigester digester_ = PageDigester::Random();
  // XORed with the digest of a zero page, so that unused RAM allocates no entries.
  PageTable<PageDigest> sent_;
  std::vector<bool> is_skipped_;
  std::vector<Range> unscanned_;
  std::vector<ChangedPage> changed_;
};

}  // namespace dwcp::qemu
