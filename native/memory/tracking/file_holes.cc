#include "memory/tracking/file_holes.h"

#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <system_error>

#include "memory/region.h"

namespace dwcp {
namespace {

// Where the next hole or the next data begins, in bytes; `end` when there is none.
uint64_t Seek(int fd, uint64_t from, int whence, uint64_t end) {
  const off_t found = lseek(fd, static_cast<off_t>(from), whence);
  if (found >= 0) return std::min<uint64_t>(found, end);
  if (errno == ENXIO) return end;
  throw std::system_error(errno, std::generic_category(), "lseek for holes");
}

}  // namespace

void AddHoles(int fd, uint64_t first_page, uint64_t page_count, PageSet* into) {
  if (first_page > into->page_count() || page_count > into->page_count() - first_page) {
    throw std::system_error(EINVAL, std::generic_category(),
                            "the file has more pages than the page set");
  }
  const uint64_t end = page_count * kPageBytes;
  for (uint64_t at = 0; at < end;) {
    const uint64_t hole = Seek(fd, at, SEEK_HOLE, end);
    at = Seek(fd, hole, SEEK_DATA, end);
    // Blocks of a file system may be smaller than pages.
    const uint64_t from = (hole + kPageBytes - 1) / kPageBytes;
    if (at / kPageBytes > from) into->AddRange(first_page + from, at / kPageBytes - from);
  }
}

}  // namespace dwcp
