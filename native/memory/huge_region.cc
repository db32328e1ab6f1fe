#include "memory/huge_region.h"

#include <sys/mman.h>
#include <unistd.h>

#include <cerrno>
#include <system_error>

namespace dwcp {
namespace {

// MFD_HUGE_SHIFT: the position of log2(page size) in the flags of memfd_create.
constexpr int kPageSizeShift = 26;

// Mapping a file once reserves its huge pages for the file's lifetime. Returns 0 or an errno.
int Reserve(int fd, uint64_t size_bytes) {
  if (ftruncate(fd, static_cast<off_t>(size_bytes)) != 0) return errno;
  void* data = mmap(nullptr, size_bytes, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  if (data == MAP_FAILED) return errno;
  munmap(data, size_bytes);
  return 0;
}

}  // namespace

std::shared_ptr<Region> CreateHugeRegion(const std::string& name, uint64_t size_bytes,
                                         uint64_t huge_page_bytes) {
  const int exponent = huge_page_bytes == 0 ? 0 : __builtin_ctzll(huge_page_bytes);
  const auto flags =
      static_cast<unsigned>(MFD_CLOEXEC | MFD_HUGETLB | (exponent << kPageSizeShift));
  const int fd = memfd_create(name.c_str(), flags);
  if (fd < 0)
    throw std::system_error(errno, std::generic_category(), "memfd_create with huge pages");
  const int error = Reserve(fd, size_bytes);
  if (error != 0) {
    close(fd);
    throw std::system_error(error, std::generic_category(), "reserving huge pages");
  }
  try {
    const std::shared_ptr<Region> region = Region::Map(fd, size_bytes, 0);
    close(fd);
    return region;
  } catch (...) {
    close(fd);
    throw;
  }
}

}  // namespace dwcp
