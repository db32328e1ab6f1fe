#include "memory/process_digests.h"

#include <sys/uio.h>

#include <algorithm>
#include <cerrno>
#include <system_error>

#include "memory/region.h"

namespace dwcp {

std::vector<PageDigest> DigestProcessPages(const PageDigester& digester, pid_t pid,
                                           uint64_t address, size_t page_count) {
  // Read only this many pages at a time, so that they are still in the CPU cache when digested.
  constexpr size_t kSlicePages = 32;
  alignas(64) uint8_t slice[kSlicePages][kPageBytes];
  std::vector<PageDigest> digests;
  digests.reserve(page_count);
  while (digests.size() < page_count) {
    const size_t pages = std::min(kSlicePages, page_count - digests.size());
    const iovec to{slice, pages * kPageBytes};
    const iovec from{reinterpret_cast<void*>(address + digests.size() * kPageBytes), to.iov_len};
    const ssize_t read = process_vm_readv(pid, &to, 1, &from, 1, 0);
    if (read != static_cast<ssize_t>(to.iov_len)) {
      throw std::system_error(read < 0 ? errno : EFAULT, std::generic_category(),
                              "process_vm_readv");
    }
    for (size_t page = 0; page < pages; page++) digests.push_back(digester.Digest(slice[page]));
  }
  return digests;
}

}  // namespace dwcp
