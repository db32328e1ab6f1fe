#include "memory/tracking/written_pages.h"

#include <fcntl.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <string>
#include <system_error>

#include "memory/region.h"

namespace dwcp {
namespace {

constexpr uint64_t kWriteProtectMatching = 1 << 0;
constexpr uint64_t kCheckWriteProtectAsync = 1 << 1;
constexpr uint64_t kPageIsWritten = 1 << 1;
constexpr uint64_t kPageIsPresent = 1 << 3;
constexpr uint64_t kPageIsSwapped = 1 << 4;
// Matches pages that have a page table entry. A write-protected page has one even if no memory
// backs it.
constexpr uint64_t kHasEntry = kPageIsPresent | kPageIsSwapped;
constexpr size_t kRangesPerCall = 1024;
// The range that one page table maps, which is also the smallest huge page size.
constexpr uint64_t kTableBytes = 512 * kPageBytes;

}  // namespace

WrittenPages::WrittenPages(pid_t pid, uint64_t address, uint64_t size_bytes)
    : address_(address), size_bytes_(size_bytes), ranges_(kRangesPerCall) {
  const std::string path = "/proc/" + std::to_string(pid) + "/pagemap";
  fd_ = open(path.c_str(), O_RDONLY | O_CLOEXEC);
  if (fd_ < 0) throw std::system_error(errno, std::generic_category(), path);
  // Scan one page to check that the kernel supports the ioctl and that the range is registered.
  uint64_t start = address_;
  const Look probe{kCheckWriteProtectAsync, 0, kPageIsWritten};
  if (Ask(&start, address_ + kPageBytes, probe) < 0) {
    const int error = errno;
    close(fd_);
    throw std::system_error(error, std::generic_category(), "PAGEMAP_SCAN");
  }
}

WrittenPages::~WrittenPages() { close(fd_); }

int WrittenPages::Ask(uint64_t* start, uint64_t end, const Look& look) {
  pagemap::Request request{};
  request.size = sizeof request;
  request.flags = look.flags;
  request.start = *start;
  request.end = end;
  request.ranges = reinterpret_cast<uint64_t>(ranges_.data());
  request.ranges_count = ranges_.size();
  request.category_inverted = look.inverted;
  request.category_mask = look.mask;
  request.return_mask = look.mask;
  const int found = ioctl(fd_, pagemap::kScan, &request);
  if (found >= 0) *start = request.walk_end;
  return found;
}

uint64_t WrittenPages::Scan(Then then, const Found& found) {
  const uint64_t protects = then == Then::kProtect ? kWriteProtectMatching : 0;
  return ScanFor({kCheckWriteProtectAsync | protects, 0, kPageIsWritten}, address_,
                 address_ + size_bytes_, found);
}

uint64_t WrittenPages::ScanUnmapped(const Found& found) {
  return ScanFor({0, kHasEntry, kHasEntry}, address_, address_ + size_bytes_, found);
}

uint64_t WrittenPages::ScanMissingTables(const Found& found) {
  const Look unmapped{0, kHasEntry, kHasEntry};
  const Found ignore = [](uint64_t, uint64_t) {};
  const uint64_t end = address_ + size_bytes_;
  uint64_t pages = 0;
  // Test the first page of each page table, and scan each run of tables where it is unmapped as a
  // single range, because one huge page may span many tables.
  uint64_t missing_from = address_;
  for (uint64_t table = address_; table < end;) {
    const uint64_t next = std::min(end, (table / kTableBytes + 1) * kTableBytes);
    if (ScanFor(unmapped, table, table + kPageBytes, ignore) == 0) {
      pages += ScanFor(unmapped, missing_from, table, found);
      missing_from = next;
    }
    table = next;
  }
  return pages + ScanFor(unmapped, missing_from, end, found);
}

uint64_t WrittenPages::ScanFor(const Look& look, uint64_t start, uint64_t end, const Found& found) {
  uint64_t pages = 0;
  while (start < end) {
    const int count = Ask(&start, end, look);
    if (count < 0) {
      if (errno == EINTR) continue;
      throw std::system_error(errno, std::generic_category(), "PAGEMAP_SCAN");
    }
    for (int index = 0; index < count; ++index) {
      const Range& range = ranges_[static_cast<size_t>(index)];
      const uint64_t page_count = (range.end - range.start) / kPageBytes;
      found((range.start - address_) / kPageBytes, page_count);
      pages += page_count;
    }
  }
  return pages;
}

}  // namespace dwcp
