// Access to a disk file that both hosts can read. Any call on it may hang for ever, even close, so
// only threads that nobody waits for may make one.
#pragma once
#include <cstdlib>
#include <functional>
#include <memory>
#include <string>

#include "disk/disk_contents.h"
#include "disk/image.h"

namespace dwcp::disk {

struct SharedFile {
  std::string path;
  DiskSecret secret;
};

// Runs `work` on a detached thread. Returns false if there are too many, as when many hang.
bool StartStorageThread(std::function<void()> work);

// Opens a file or block device as plain bytes, which suits qcow2 too, since it keeps the guest's
// blocks aligned. Takes no lock. Reads bypass the page cache: they evict nothing, and leave nothing
// from which QEMU could later read stale data. Returns null on any failure.
std::unique_ptr<Image> OpenUncached(const std::string& path);

struct FreePages {
  void operator()(uint8_t* bytes) const { std::free(bytes); }
};
using AlignedPages = std::unique_ptr<uint8_t[], FreePages>;
// Memory for uncached reads. Throws std::bad_alloc.
AlignedPages AllocatePages(uint64_t count);

}  // namespace dwcp::disk
