// Gets what a stopped process has written to one output to its storage, and proves it.
#pragma once
#include <atomic>

#include "guard/vm.h"

namespace dwcp {

// Shared between the guard and the process that flushes.
struct FlushProgress {
  // From the guard: the writer is frozen or killed.
  std::atomic<bool> is_stopped{false};
  // The flush no longer needs the writer, so that may be killed.
  std::atomic<bool> is_prepared{false};
  // These two are valid from then on. The device is 0 unless the file is a block device.
  std::atomic<bool> needs_exit{false};
  std::atomic<uint64_t> device{0};
  std::atomic<bool> is_flushed{false};
};

// Blocks until that is done, which may be never. It may change the credentials of this process.
void Flush(const Writer& writer, const Output& output, FlushProgress& progress);

}  // namespace dwcp
