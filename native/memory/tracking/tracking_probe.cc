#include "memory/tracking/tracking_probe.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cerrno>
#include <functional>
#include <string>
#include <system_error>

#include "memory/page_set.h"
#include "memory/region.h"
#include "memory/tracking/descriptor.h"
#include "memory/tracking/dirty_tracker.h"
#include "memory/tracking/write_tracking.h"

namespace dwcp {
namespace {

constexpr uint64_t kProbePages = 64;
constexpr uint64_t kProbeStride = 7;

std::shared_ptr<Region> ProbeRegion() {
  const auto region = Region::Create("dwcp-probe", kProbePages * kPageBytes);
  for (uint64_t page = 0; page < kProbePages; page++) *region->page(page) = 2;
  return region;
}

uint64_t AddressOf(const Region& region) { return reinterpret_cast<uint64_t>(region.data()); }

void WriteSome(Region* region) {
  for (uint64_t page = 0; page < kProbePages; page += kProbeStride) *region->page(page) = 1;
}

// A forked child that writes to the region on request.
class OtherProcess {
 public:
  explicit OtherProcess(Region* region) {
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends_) != 0) {
      throw std::system_error(errno, std::generic_category(), "socketpair");
    }
    pid_ = fork();
    const int error = errno;
    // Each process closes the other's end, so that it sees end-of-file if the other dies.
    close(ends_[pid_ == 0 ? 0 : 1]);
    if (pid_ > 0) return;
    if (pid_ < 0) {
      close(ends_[0]);
      throw std::system_error(error, std::generic_category(), "fork");
    }
    char word = 0;
    while (read(ends_[1], &word, 1) == 1) {
      WriteSome(region);
      // Unmap one written page, as swapping would. The tracker must still report it as written.
      madvise(region->page(kProbeStride), kPageBytes, MADV_DONTNEED);
      if (write(ends_[1], &word, 1) != 1) break;
    }
    _exit(0);
  }

  ~OtherProcess() {
    kill(pid_, SIGKILL);
    waitpid(pid_, nullptr, 0);
    close(ends_[0]);
  }

  OtherProcess(const OtherProcess&) = delete;
  OtherProcess& operator=(const OtherProcess&) = delete;
  pid_t pid() const { return pid_; }

  void Write() const {
    char word = 0;
    if (send(ends_[0], &word, 1, MSG_NOSIGNAL) == 1 && read(ends_[0], &word, 1) == 1) return;
    throw std::system_error(EIO, std::generic_category(),
                            "communicating with the probe's child process");
  }

 private:
  int ends_[2]{};
  pid_t pid_ = -1;
};

// Reading a punched page fills its hole again, which is the hardest case for a tracker.
void PunchSome(Region* region) {
  for (uint64_t page = 0; page < kProbePages; page += kProbeStride) {
    if (fallocate(region->fd(), FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE,
                  static_cast<off_t>(page * kPageBytes), kPageBytes) != 0) {
      throw std::system_error(errno, std::generic_category(), "fallocate");
    }
    (void)*static_cast<volatile uint8_t*>(region->page(page));
  }
}

void Try(DirtyTracker* tracker, const std::function<void()>& write_some,
         const char* change = "write") {
  PageSet first(kProbePages);
  tracker->Scan(&first);
  PageSet expected(kProbePages);
  for (uint64_t page = 0; page < kProbePages; page += kProbeStride) expected.Add(page);
  write_some();
  PageSet found(kProbePages);
  if (tracker->Scan(&found) == 0) {
    throw std::system_error(ENOTSUP, std::generic_category(),
                            std::string(tracker->backend()) + " finds no " + change);
  }
  for (uint64_t page = 0; page < kProbePages; page++) {
    if (found.Has(page) == expected.Has(page)) continue;
    throw std::system_error(
        EIO, std::generic_category(),
        std::string(tracker->backend()) + " misreports page " + std::to_string(page));
  }
}

}  // namespace

void ProbePagemapScan() {
  const auto region = ProbeRegion();
  const Descriptor registration(TrackWrites(region->data(), region->size_bytes()), "userfaultfd");
  Try(MakePagemapTracker(getpid(), AddressOf(*region), region).get(),
      [&region] { WriteSome(region.get()); });
}

void ProbeSoftDirty() {
  const auto region = ProbeRegion();
  Try(MakeUntriedSoftDirtyTracker(getpid(), AddressOf(*region), region).get(),
      [&region] { WriteSome(region.get()); });
}

void ProbeOutside() {
  const auto region = ProbeRegion();
  const OtherProcess other(region.get());
  const SharedMapping mapping{{AddressOf(*region), region->size_bytes()}, region->fd()};
  const auto tracker = MakeOutsideTracker(other.pid(), {mapping}, false);
  Try(tracker.get(), [&other] { other.Write(); });
  Try(
      tracker.get(), [&region] { PunchSome(region.get()); }, "punched hole");
}

}  // namespace dwcp
