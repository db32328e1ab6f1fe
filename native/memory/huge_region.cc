#include "memory/huge_region.h"

#include <fcntl.h>
#include <linux/mount.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cerrno>
#include <system_error>

#include "memory/tracking/descriptor.h"

#include "memory/seccomp.h"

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

[[noreturn]] void Refused(int error, const char* step) {
  throw std::system_error(error, std::generic_category(), step);
}

int OpenTmpfs() { return static_cast<int>(syscall(SYS_fsopen, "tmpfs", FSOPEN_CLOEXEC)); }

bool SurvivesMounting() {
  return SurvivesCalls([] {
    OpenTmpfs();
    syscall(SYS_fsconfig, -1, 0, nullptr, nullptr, 0);
    syscall(SYS_fsmount, -1, 0, 0);
  });
}

// Returns a descriptor of the root of a new tmpfs, or -1 with errno.
int MountHugeTmpfs(int context) {
  const auto set = [context](const char* key, const char* value) {
    return syscall(SYS_fsconfig, context, FSCONFIG_SET_STRING, key, value, 0) == 0;
  };
  // The file's length is the limit. The default, half of the host's memory, would crash a large VM.
  if (!set("huge", "within_size") || !set("size", "0") ||
      syscall(SYS_fsconfig, context, FSCONFIG_CMD_CREATE, nullptr, nullptr, 0) != 0) {
    return -1;
  }
  return static_cast<int>(syscall(SYS_fsmount, context, FSMOUNT_CLOEXEC, 0));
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

std::shared_ptr<Region> CreateTransparentRegion(const std::string& name, uint64_t size_bytes) {
  static const bool may_mount = SurvivesMounting();
  if (!may_mount) Refused(EPERM, "a system call filter forbids fsopen");
  const Descriptor context(OpenTmpfs(), "fsopen of a tmpfs");
  const Descriptor root(MountHugeTmpfs(context.fd()), "mounting a tmpfs with huge=within_size");
  const Descriptor file(openat(root.fd(), name.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600),
                        "creating a file on the tmpfs");
  // The name only labels the file in /proc. A file with a link counts as open to other writers.
  if (unlinkat(root.fd(), name.c_str(), 0) != 0) Refused(errno, "unlink on the tmpfs");
  if (ftruncate(file.fd(), static_cast<off_t>(size_bytes)) != 0) {
    Refused(errno, "ftruncate on the tmpfs");
  }
  return Region::Map(file.fd(), size_bytes, 0);
}

}  // namespace dwcp
