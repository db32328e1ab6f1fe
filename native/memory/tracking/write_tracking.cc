#include "memory/tracking/write_tracking.h"

#include <fcntl.h>
#include <linux/userfaultfd.h>
#include <sys/ioctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cerrno>
#include <system_error>

namespace dwcp {
namespace {

// These userfaultfd constants are defined here because Debian 12's kernel headers predate Linux 6.7
// and lack some of them.
constexpr uint64_t kFeatureWpHugetlbfsShmem = 1 << 12;
constexpr uint64_t kFeatureWpUnpopulated = 1 << 13;
constexpr uint64_t kFeatureWpAsync = 1 << 15;
constexpr int kUserModeOnly = 1;

[[noreturn]] void Refused(const char* step) {
  throw std::system_error(errno, std::generic_category(), step);
}

}  // namespace

int OpenUserfaultfd() {
  const auto fd = static_cast<int>(syscall(SYS_userfaultfd, O_CLOEXEC | O_NONBLOCK));
  if (fd >= 0) return fd;
  return static_cast<int>(syscall(SYS_userfaultfd, O_CLOEXEC | O_NONBLOCK | kUserModeOnly));
}

int TrackWrites(uint8_t* memory, uint64_t size_bytes) {
  const int fd = OpenUserfaultfd();
  if (fd < 0) Refused("userfaultfd");
  try {
    WatchWrites(fd, {{reinterpret_cast<uint64_t>(memory), size_bytes}});
  } catch (...) {
    close(fd);
    throw;
  }
  return fd;
}

void WatchWrites(int userfaultfd, const std::vector<WatchedRange>& ranges, Holes holes) {
  uffdio_api api{};
  api.api = UFFD_API;
  api.features = kFeatureWpAsync | kFeatureWpUnpopulated | kFeatureWpHugetlbfsShmem;
  if (holes == Holes::kFail) api.features |= UFFD_FEATURE_SIGBUS;
  if (ioctl(userfaultfd, UFFDIO_API, &api) < 0) Refused("UFFD_FEATURE_WP_ASYNC");
  for (const WatchedRange& each : ranges) {
    uffdio_register range{};
    range.range = {each.address, each.size_bytes};
    range.mode = UFFDIO_REGISTER_MODE_WP;
    if (holes == Holes::kFail) range.mode |= UFFDIO_REGISTER_MODE_MISSING;
    if (ioctl(userfaultfd, UFFDIO_REGISTER, &range) < 0) Refused("UFFDIO_REGISTER");
  }
}

}  // namespace dwcp
