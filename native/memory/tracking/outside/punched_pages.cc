#include "memory/tracking/outside/punched_pages.h"

#include <fcntl.h>
#include <linux/magic.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include <algorithm>
#include <array>

#include "memory/parallel.h"
#include "memory/region.h"
#include "memory/tracking/write_tracking.h"
#include "memory/unmap.h"

namespace dwcp {
namespace {

// MADV_POPULATE_READ, since Linux 5.14.
constexpr int kPopulateRead = 22;
// The system call cachestat, since Linux 6.5.
constexpr long kCacheStat = 451;
constexpr uint64_t kPagesPerCheck = 512;
// No two threads may share a block of a PageSet.
constexpr uint64_t kPagesPerSlice = PageSet::kBlockPages;

[[noreturn]] void Refused(const char* step) {
  throw std::system_error(errno, std::generic_category(), step);
}

uint64_t PagesPerHugePage(int fd) {
  struct statfs system {};
  if (fstatfs(fd, &system) != 0) Refused("fstatfs of a RAM file");
  const bool is_huge = static_cast<uint32_t>(system.f_type) == HUGETLBFS_MAGIC;
  return is_huge ? static_cast<uint64_t>(system.f_bsize) / kPageBytes : 0;
}

// Whether all of these pages are in memory; false if the kernel does not say. This is much faster
// than mincore, which looks each unmapped page up by itself.
bool IsAllResident(int fd, uint64_t first_page, uint64_t page_count) {
  const uint64_t range[] = {first_page * kPageBytes, page_count * kPageBytes};
  struct {
    uint64_t cached, dirty, writeback, evicted, recently_evicted;
  } pages{};
  return syscall(kCacheStat, fd, range, &pages, 0) == 0 && pages.cached == page_count;
}

uint8_t* MapFile(int fd, uint64_t size_bytes) {
  void* data = mmap(nullptr, size_bytes, PROT_READ, MAP_SHARED | MAP_NORESERVE, fd, 0);
  if (data == MAP_FAILED) Refused("mmap of a RAM file");
  // Spares each fork of the agent a copy of the page tables.
  (void)madvise(data, size_bytes, MADV_DONTFORK);
  // Keeps the kernel from marking each page as used when it is unmapped, which triples that cost.
  (void)madvise(data, size_bytes, MADV_RANDOM);
  return static_cast<uint8_t*>(data);
}

}  // namespace

void PunchedPages::Unmap::operator()(uint8_t* data) const { UnmapSoon(data, size_bytes); }

PunchedPages::PunchedPages(int fd, uint64_t size_bytes)
    : file_(fcntl(fd, F_DUPFD_CLOEXEC, 0), "dup of a RAM file"),
      pages_per_huge_page_(PagesPerHugePage(fd)),
      mapping_(MapFile(fd, size_bytes), Unmap{size_bytes}),
      watched_(size_bytes / kPageBytes) {
  if (pages_per_huge_page_ > 0) Isolate();
}

void PunchedPages::WatchAll() {
  // Until Isolate runs, a fault also maps neighbouring pages (fault-around). That is much faster,
  // and harmless now, because no page has been sent yet.
  const uint64_t end = watched_.page_count();
  watched_.ShareBetweenThreads();
  const uint64_t threads_max = std::min(BackgroundThreadsMax(), AllocatedPages() / kPagesPerSlice);
  ForEachInParallel((end + kPagesPerSlice - 1) / kPagesPerSlice, threads_max, [&](uint64_t slice) {
    const uint64_t first = slice * kPagesPerSlice;
    Watch(first, std::min(kPagesPerSlice, end - first));
  });
  if (!userfaultfd_) Isolate();
}

// Registers our mapping with a userfaultfd, only for the side effects: the kernel then maps no
// neighbouring pages on a fault, and shares no huge-page tables with other mappings. Either could
// map a hole-punched page again before Scan has noticed that it was unmapped.
void PunchedPages::Isolate() {
  const WatchedRange range{reinterpret_cast<uint64_t>(mapping_.get()),
                           watched_.page_count() * kPageBytes};
  // A fault would otherwise map the whole of a transparent huge page, with the same result.
  (void)madvise(mapping_.get(), range.size_bytes, MADV_NOHUGEPAGE);
  userfaultfd_.emplace(OpenUserfaultfd(), "userfaultfd");
  WatchWrites(userfaultfd_->fd(), {range}, pages_per_huge_page_ > 0 ? Holes::kFail : Holes::kFill);
  entries_.emplace(getpid(), range.address);
}

void PunchedPages::Watch(uint64_t first_page, uint64_t page_count) {
  const uint64_t end = first_page + page_count;
  for (uint64_t page = first_page; page < end;) {
    const uint64_t from = watched_.NextAbsent(page, end);
    page = watched_.NextIn(from, end);
    if (pages_per_huge_page_ > 0) {
      WatchHugePages(from, page);
    } else {
      WatchSmallPages(from, page);
    }
  }
}

// Starts watching these pages for punched holes, by mapping those that are in memory. Mapping a
// hole would allocate it, and mapping a swapped-out page would wait for the disk. A swapped-out
// page stays unmapped, so the next scan reports it; by then it has been read and can be mapped.
void PunchedPages::WatchSmallPages(uint64_t page, uint64_t end) {
  std::array<unsigned char, kPagesPerCheck> residency;
  while (page < end && (page = NextData(page)) < end) {
    const uint64_t first = page;
    // cachestat also counts preallocated pages that were never written, and mapping turns those
    // into data. So a check ends where a huge page does, or it would spread to each next one.
    const uint64_t stop = std::min(end, (first / kPagesPerCheck + 1) * kPagesPerCheck);
    if (IsAllResident(file_.fd(), first, stop - first)) {
      residency.fill(1);
    } else if (mincore(mapping_.get() + first * kPageBytes, (stop - first) * kPageBytes,
                       residency.data()) != 0) {
      Refused("mincore of a RAM file");
    }
    while (page < stop) {
      const uint64_t from = page;
      while (page < stop && (residency[page - first] & 1) != 0) page++;
      if (page > from) {
        Map(from, page - from);
        watched_.AddRange(from, page - from);
      } else if ((page = NextData(from)) == from) {
        watched_.Add(page++);
      }
    }
  }
}

// hugetlbfs does not report holes, so the userfaultfd is set up to make mapping a hole fail.
void PunchedPages::WatchHugePages(uint64_t page, uint64_t end) {
  while (page < end) {
    const uint64_t stop = std::min(end, (page / pages_per_huge_page_ + 1) * pages_per_huge_page_);
    if (Map(page, 1)) watched_.AddRange(page, stop - page);
    page = stop;
  }
}

uint64_t PunchedPages::NextData(uint64_t page) const {
  const off_t found = lseek(file_.fd(), static_cast<off_t>(page * kPageBytes), SEEK_DATA);
  if (found >= 0) return std::min<uint64_t>(found / kPageBytes, watched_.page_count());
  if (errno != ENXIO) Refused("lseek in a RAM file");
  return watched_.page_count();
}

uint64_t PunchedPages::AllocatedPages() const {
  struct stat status {};
  if (fstat(file_.fd(), &status) != 0) Refused("fstat of a RAM file");
  return static_cast<uint64_t>(status.st_blocks) * S_BLKSIZE / kPageBytes;
}

// False where a read would get SIGBUS: in a hole of hugetlbfs, or past the end of a truncated file.
bool PunchedPages::Map(uint64_t first_page, uint64_t page_count) {
  uint8_t* start = mapping_.get() + first_page * kPageBytes;
  while (madvise(start, page_count * kPageBytes, kPopulateRead) != 0) {
    if (errno == EFAULT) return false;
    if (errno != EINTR) Refused("MADV_POPULATE_READ");
  }
  return true;
}

void PunchedPages::Scan(uint64_t first_page, uint64_t end, const WrittenPages::Found& found) {
  entries_->ScanUnmapped(first_page, end, [&](uint64_t unmapped, uint64_t unmapped_count) {
    watched_.ForEachRun(unmapped, unmapped + unmapped_count, [&](uint64_t first, uint64_t count) {
      for (uint64_t page = first; page < first + count; page++) watched_.Remove(page);
      found(first, count);
    });
  });
}

}  // namespace dwcp
