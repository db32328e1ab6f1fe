// Asks the kernel to record every write to a mapping of this process (userfaultfd WP_ASYNC,
// Linux 6.7).
#pragma once
#include <cstdint>
#include <vector>

namespace dwcp {

// No fault handler is needed: the kernel records a write and lets it through. The returned
// descriptor carries the registration; closing it ends the tracking. Throws std::system_error
// naming the step that this kernel or user may not do.
int TrackWrites(uint8_t* memory, uint64_t size_bytes);

// A new userfaultfd for this process, or -1 with errno set.
int OpenUserfaultfd();

// What an access to a hole of the mapped file does: allocate a page as usual, or get SIGBUS.
enum class Holes { kFill, kFail };

// WatchWrites registers ranges of the process that created `userfaultfd`, which may be another
// process. Call WatchWrites only once per descriptor.
struct WatchedRange {
  uint64_t address;
  uint64_t size_bytes;
};
void WatchWrites(int userfaultfd, const std::vector<WatchedRange>& ranges,
                 Holes holes = Holes::kFill);

}  // namespace dwcp
