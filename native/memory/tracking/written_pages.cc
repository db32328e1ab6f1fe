#include "memory/tracking/written_pages.h"

#include <fcntl.h>
#include <sys/ioctl.h>

#include <algorithm>
#include <cerrno>
#include <string>
#include <system_error>

#include "memory/region.h"
#include "memory/tracking/pagemap_scan.h"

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
constexpr uint64_t kTablePages = 512;

Descriptor OpenPagemap(pid_t pid) {
  const std::string path = "/proc/" + std::to_string(pid) + "/pagemap";
  return {open(path.c_str(), O_RDONLY | O_CLOEXEC), path.c_str()};
}

void Ignore(uint64_t, uint64_t) {}

}  // namespace

WrittenPages::WrittenPages(pid_t pid, uint64_t address)
    : address_(address), pagemap_(OpenPagemap(pid)) {
  // Scan one page to check that the kernel supports the ioctl and that the range is registered.
  Scan(0, 1, AfterScan::kLeave, Ignore);
}

uint64_t WrittenPages::Scan(uint64_t first, uint64_t end, AfterScan after_scan,
                            const Found& found) const {
  const uint64_t protects = after_scan == AfterScan::kProtect ? kWriteProtectMatching : 0;
  return ScanFor({kCheckWriteProtectAsync | protects, 0, kPageIsWritten}, first, end, found);
}

uint64_t WrittenPages::ScanUnmapped(uint64_t first, uint64_t end, const Found& found) const {
  return ScanFor({0, kHasEntry, kHasEntry}, first, end, found);
}

uint64_t WrittenPages::ScanMissingTables(uint64_t first, uint64_t end, const Found& found) const {
  uint64_t pages = 0;
  // Test the first page of each page table, and scan each run of tables where it is unmapped as a
  // single range, because one huge page may span many tables.
  uint64_t missing_from = first;
  for (uint64_t table = first; table < end;) {
    const uint64_t in_table = (address_ / kPageBytes + table) % kTablePages;
    const uint64_t next = std::min(end, table - in_table + kTablePages);
    if (ScanUnmapped(table, table + 1, Ignore) == 0) {
      pages += ScanUnmapped(missing_from, table, found);
      missing_from = next;
    }
    table = next;
  }
  return pages + ScanUnmapped(missing_from, end, found);
}

uint64_t WrittenPages::ScanFor(const ScanFilter& filter, uint64_t first, uint64_t end,
                               const Found& found) const {
  pagemap::Range ranges[kRangesPerCall];
  pagemap::Request request{};
  request.size = sizeof request;
  request.flags = filter.flags;
  request.start = address_ + first * kPageBytes;
  request.end = address_ + end * kPageBytes;
  request.ranges = reinterpret_cast<uint64_t>(ranges);
  request.ranges_count = kRangesPerCall;
  request.category_inverted = filter.inverted;
  request.category_mask = request.return_mask = filter.mask;
  uint64_t pages = 0;
  while (request.start < request.end) {
    const int count = ioctl(pagemap_.fd(), pagemap::kScan, &request);
    if (count < 0) {
      if (errno == EINTR) continue;
      throw std::system_error(errno, std::generic_category(), "PAGEMAP_SCAN");
    }
    for (int index = 0; index < count; ++index) {
      const uint64_t page_count = (ranges[index].end - ranges[index].start) / kPageBytes;
      found((ranges[index].start - address_) / kPageBytes, page_count);
      pages += page_count;
    }
    request.start = request.walk_end;
  }
  return pages;
}

}  // namespace dwcp
