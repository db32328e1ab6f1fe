#include "memory/region.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>

#include <cerrno>
#include <system_error>
#include <utility>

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
  return std::shared_ptr<Region>(new Region(own, data, size_bytes));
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
  // Files of huge pages need aligned addresses, so extra address space is reserved and then
  // trimmed.
  void* reserved = mmap(nullptr, size_bytes + kHugestPageBytes, PROT_NONE,
                        MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
  if (reserved == MAP_FAILED) ThrowErrno(errno, "mmap to reserve address space for the region");
  const auto from = reinterpret_cast<uint64_t>(reserved);
  const uint64_t start = (from + kHugestPageBytes - 1) / kHugestPageBytes * kHugestPageBytes;
  if (start > from) munmap(reserved, start - from);
  auto* data = reinterpret_cast<uint8_t*>(start);
  munmap(data + size_bytes, from + kHugestPageBytes - start);
  std::shared_ptr<Region> region(new Region(-1, data, size_bytes));
  region->coarse_ = coarse;
  region->guard_ = std::make_unique<BusGuard>(data, size_bytes);
  for (const Part& part : parts) {
    if (mmap(data, part.size_bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_NORESERVE | MAP_FIXED,
             part.fd, 0) == MAP_FAILED) {
      ThrowErrno(errno, "mmap of a part of the region");
    }
    // QEMU gives the same advice, but arriving pages are first touched through this mapping.
    (void)madvise(data, part.size_bytes, MADV_HUGEPAGE);
    data += part.size_bytes;
  }
  return region;
}

Region::~Region() {
  guard_.reset();
  if (data_ != nullptr) munmap(data_, size_bytes_);
  if (fd_ >= 0) close(fd_);
}

}  // namespace dwcp
