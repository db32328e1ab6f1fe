#include "memory/region.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <system_error>
#include <utility>

#include "memory/aligned_mapping.h"
#include "memory/unmap.h"

namespace dwcp {

namespace {

constexpr uint64_t kHugestPageBytes = uint64_t{1} << 30;

[[noreturn]] void ThrowErrno(int error, const char* what) {
  throw std::system_error(error, std::generic_category(), what);
}

void RequireWholePages(uint64_t size_bytes, uint64_t offset_bytes) {
  if (size_bytes == 0 || size_bytes % kPageBytes != 0 || offset_bytes % kPageBytes != 0) {
    ThrowErrno(EINVAL, "a region must be a whole number of pages");
  }
}

// Accessing a mapping past the end of its file would raise SIGBUS.
bool IsShorter(int fd, uint64_t size_bytes) {
  const off_t end = lseek(fd, 0, SEEK_END);
  return end < 0 || static_cast<uint64_t>(end) < size_bytes;
}

uint8_t* MapShared(int fd, uint64_t size_bytes, uint64_t offset_bytes) {
  void* data = mmap(nullptr, size_bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_NORESERVE, fd,
                    static_cast<off_t>(offset_bytes));
  return data == MAP_FAILED ? nullptr : static_cast<uint8_t*>(data);
}

// The first byte of data from `from` on, or `end` if there is none before it.
uint64_t SeekData(int fd, uint64_t from, uint64_t end) {
  const off_t found = lseek(fd, static_cast<off_t>(from), SEEK_DATA);
  if (found >= 0) return std::clamp<uint64_t>(found, from, end);
  if (errno == ENXIO) return end;
  // A device does not know of holes.
  if (errno == EINVAL || errno == ESPIPE) return from;
  ThrowErrno(errno, "lseek for data");
}

}  // namespace

std::shared_ptr<Region> Region::Create(const std::string& name, uint64_t size_bytes) {
  RequireWholePages(size_bytes, 0);
  const int fd = memfd_create(name.c_str(), MFD_CLOEXEC | MFD_ALLOW_SEALING);
  if (fd < 0) ThrowErrno(errno, "memfd_create");
  if (ftruncate(fd, static_cast<off_t>(size_bytes)) != 0) {
    const int error = errno;
    close(fd);
    ThrowErrno(error, "ftruncate of the memfd");
  }
  uint8_t* data = MapShared(fd, size_bytes, 0);
  if (data == nullptr) {
    const int error = errno;
    close(fd);
    ThrowErrno(error, "mmap of the memfd");
  }
  return std::shared_ptr<Region>(new Region(fd, data, size_bytes));
}

std::shared_ptr<Region> Region::Scratch(uint64_t size_bytes) {
  RequireWholePages(size_bytes, 0);
  void* data = mmap(nullptr, size_bytes, PROT_READ | PROT_WRITE,
                    MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
  if (data == MAP_FAILED) ThrowErrno(errno, "mmap of scratch memory");
  // Huge pages are optional, so a failure is ignored.
  (void)madvise(data, size_bytes, MADV_HUGEPAGE);
  // A fork would otherwise copy the page tables of the whole region.
  (void)madvise(data, size_bytes, MADV_DONTFORK);
  return std::shared_ptr<Region>(new Region(-1, static_cast<uint8_t*>(data), size_bytes));
}

std::shared_ptr<Region> Region::Map(int fd, uint64_t size_bytes, uint64_t offset_bytes) {
  RequireWholePages(size_bytes, offset_bytes);
  const int own = fcntl(fd, F_DUPFD_CLOEXEC, 0);
  if (own < 0) ThrowErrno(errno, "dup of the region's descriptor");
  if (IsShorter(own, offset_bytes + size_bytes)) {
    close(own);
    ThrowErrno(EINVAL, "the region's descriptor is shorter than the region");
  }
  uint8_t* data = MapShared(own, size_bytes, offset_bytes);
  if (data == nullptr) {
    const int error = errno;
    close(own);
    ThrowErrno(error, "mmap of the region's descriptor");
  }
  std::shared_ptr<Region> region(new Region(own, data, size_bytes));
  region->offset_bytes_ = offset_bytes;
  return region;
}

std::shared_ptr<Region> Region::Of(std::shared_ptr<PageFile> file, uint64_t size_bytes) {
  RequireWholePages(size_bytes, 0);
  std::shared_ptr<Region> region(new Region(-1, nullptr, size_bytes));
  region->file_ = std::move(file);
  return region;
}

std::shared_ptr<Region> Region::Of(std::shared_ptr<PageQueue> queue, uint64_t size_bytes) {
  std::shared_ptr<Region> region(new Region(-1, nullptr, size_bytes));
  region->queue_ = std::move(queue);
  return region;
}

std::shared_ptr<Region> Region::Join(const std::vector<Part>& parts, bool coarse) {
  uint64_t size_bytes = 0;
  for (const Part& part : parts) {
    RequireWholePages(part.size_bytes, 0);
    if (IsShorter(part.fd, part.size_bytes))
      ThrowErrno(EINVAL, "a RAM file is shorter than its part of the region");
    size_bytes += part.size_bytes;
  }
  RequireWholePages(size_bytes, 0);
  uint8_t* data = MapAligned(size_bytes, kHugestPageBytes, PROT_NONE);
  if (data == nullptr) ThrowErrno(errno, "mmap to reserve address space for the region");
  std::shared_ptr<Region> region(new Region(-1, data, size_bytes));
  region->coarse_ = coarse;
  region->guard_ = std::make_unique<BusGuard>(data, size_bytes);
  for (const Part& part : parts) {
    if (mmap(data, part.size_bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_NORESERVE | MAP_FIXED,
             part.fd, 0) == MAP_FAILED) {
      ThrowErrno(errno, "mmap of a part of the region");
    }
    const int own = fcntl(part.fd, F_DUPFD_CLOEXEC, 0);
    if (own < 0) ThrowErrno(errno, "dup of the region's descriptor");
    region->parts_.push_back({own, part.size_bytes});
    // QEMU gives the same advice, but arriving pages are first touched through this mapping.
    (void)madvise(data, part.size_bytes, MADV_HUGEPAGE);
    data += part.size_bytes;
  }
  return region;
}

uint64_t Region::NextData(uint64_t page) const {
  const uint64_t from = page * kPageBytes;
  if (fd_ >= 0) {
    const uint64_t found = SeekData(fd_, offset_bytes_ + from, offset_bytes_ + size_bytes_);
    return (found - offset_bytes_) / kPageBytes;
  }
  if (parts_.empty()) return page;
  uint64_t start = 0;
  for (const auto& [fd, size_bytes] : parts_) {
    if (from < start + size_bytes) {
      const uint64_t found = SeekData(fd, std::max(from, start) - start, size_bytes);
      if (found < size_bytes) return (start + found) / kPageBytes;
    }
    start += size_bytes;
  }
  return page_count();
}

// The missing end of a file looks like a hole and is never read, so no SIGBUS would reveal it.
bool Region::IsLost() const {
  const auto is_short = [](const Part& part) { return IsShorter(part.fd, part.size_bytes); };
  return (guard_ != nullptr && guard_->lost()) ||
         std::any_of(parts_.begin(), parts_.end(), is_short);
}

// Only the file system may say that a page is a hole: a page that is not resident may be in swap.
// `mincore` tells how far the data surely goes, where SEEK_HOLE would walk all of a full file.
void Region::VisitData(uint64_t first, uint64_t end, const PageVisitor& visit) const {
  if (file_ != nullptr) {
    // An unreadable page counts as a hole.
    alignas(64) uint8_t bytes[kPageBytes];
    for (uint64_t each = first; each < end; each++) {
      if (file_->Read(each, bytes) == 0) visit(each, 1, bytes);
    }
    return;
  }
  uint64_t at = first < end ? NextData(first) : end;
  if (at >= end) return;
  std::vector<unsigned char> resident(end - first);
  if (mincore(page(first), (end - first) * kPageBytes, resident.data()) != 0) {
    std::fill(resident.begin(), resident.end(), 0);
  }
  while (at < end) {
    const uint64_t start = at++;
    while (at < end && (resident[at - first] & 1) != 0) at++;
    visit(start, at - start, page(start));
    if (at < end) at = NextData(at);
  }
}

Region::~Region() {
  guard_.reset();
  if (data_ != nullptr) UnmapSoon(data_, size_bytes_);
  if (fd_ >= 0) close(fd_);
  for (const Part& part : parts_) close(part.fd);
}

}  // namespace dwcp
