// Digests a VM's memory for verification, on several threads. Pages that the kernel knows to be
// zeros are not read, so the cost follows the data rather than the size of the memory.
#pragma once
#include <sys/types.h>

#include <cstdint>
#include <memory>

#include "memory/digest_runs.h"
#include "memory/page_digester.h"
#include "memory/region.h"

namespace dwcp {

struct DigestScan {
  PageDigester digester;
  // The memory, if it is mapped here. Otherwise it is read from process `pid`, which needs the
  // right to trace that process. The process may be frozen.
  std::shared_ptr<Region> region;
  pid_t pid = 0;
  // Where page 0 is in process `pid`.
  uint64_t address = 0;
  // A page of zeros for which process `pid` has no memory gets kNeverWritten as its digest.
  bool marks_discarded = false;
  uint64_t first_page = 0;
  uint32_t page_count = 0;
};

// Blocks until all pages are done, and needs 8 bytes for each. Throws std::system_error.
DigestRuns ScanDigests(const DigestScan& scan);

// Throws std::system_error.
void ReadProcess(pid_t pid, uint64_t address, void* bytes, size_t count);

// Throws std::system_error unless the page at `address` of process `pid` can be read.
void ProbeProcessPage(pid_t pid, uint64_t address);

}  // namespace dwcp
