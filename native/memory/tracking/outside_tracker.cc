// Write tracking for a process that does not cooperate. A userfaultfd is created inside that
// process and moved into the agent. If the agent dies, tracking ends and the process is unchanged.
//
// PAGEMAP_SCAN can find and protect in one step, but then invalidates a KVM guest's page tables for
// the whole range. For such a guest the scan only finds, and each dirty range is protected
// afterwards. A write between the two steps is safe, because the page is read later still.
#include <fcntl.h>
#include <linux/userfaultfd.h>
#include <sys/ioctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cerrno>
#include <system_error>

#include "memory/tracking/dirty_tracker.h"
#include "memory/tracking/injected_calls.h"
#include "memory/tracking/write_tracking.h"
#include "memory/tracking/written_pages.h"

namespace dwcp {
namespace {

// UFFD_USER_MODE_ONLY, which needs no privileges. Writes by the kernel are still tracked.
constexpr int kUserModeOnly = 1;
// Since Linux 5.3 and 5.6; older headers do not name them.
constexpr long kPidfdOpen = 434;
constexpr long kPidfdGetfd = 438;

[[noreturn]] void Refused(int error, const char* step) {
  throw std::system_error(error, std::generic_category(), step);
}

class Descriptor {
 public:
  Descriptor(int fd, const char* step) : fd_(fd) {
    if (fd < 0) Refused(errno, step);
  }
  ~Descriptor() { close(fd_); }
  Descriptor(const Descriptor&) = delete;
  Descriptor& operator=(const Descriptor&) = delete;
  int fd() const { return fd_; }

 private:
  int fd_;
};

int FetchUserfaultfd(pid_t pid) {
  const Descriptor process(static_cast<int>(syscall(kPidfdOpen, pid, 0)), "pidfd_open");
  InjectedCalls calls(pid);
  const long theirs =
      calls.Call(SYS_userfaultfd, static_cast<uint64_t>(O_CLOEXEC | O_NONBLOCK | kUserModeOnly));
  if (theirs < 0) Refused(static_cast<int>(-theirs), "userfaultfd");
  const auto ours = static_cast<int>(syscall(kPidfdGetfd, process.fd(), theirs, 0));
  const int error = errno;
  // A copy left in the process would keep the memory registered and block every later tracker.
  calls.Call(SYS_close, static_cast<uint64_t>(theirs));
  errno = error;
  return ours;
}

class OutsideTracker : public DirtyTracker {
 public:
  OutsideTracker(pid_t pid, std::vector<WatchedRange> ranges, bool has_own_tables)
      : ranges_(std::move(ranges)),
        then_(has_own_tables ? WrittenPages::Then::kLeave : WrittenPages::Then::kProtect),
        userfaultfd_(FetchUserfaultfd(pid), "pidfd_getfd") {
    WatchWrites(userfaultfd_.fd(), ranges_);
    for (const WatchedRange& range : ranges_) {
      written_.push_back(std::make_unique<WrittenPages>(pid, range.address, range.size_bytes));
    }
  }

  const char* backend() const override { return "pagemap-scan"; }

  uint64_t Scan(PageSet* into) override {
    uint64_t pages = 0;
    uint64_t before = 0;
    for (size_t index = 0; index < ranges_.size(); ++index) {
      const WatchedRange& range = ranges_[index];
      const uint64_t page_count = range.size_bytes / kPageBytes;
      if (is_first_) {
        Protect(range, 0, page_count);
        pages += page_count;
      } else {
        pages += written_[index]->Scan(then_, [&](uint64_t first, uint64_t count) {
          if (then_ == WrittenPages::Then::kLeave) Protect(range, first, count);
          into->AddRange(before + first, count);
        });
        pages += written_[index]->ScanHoles([&](uint64_t first, uint64_t count) {
          Protect(range, first, count);
          into->AddRange(before + first, count);
        });
      }
      before += page_count;
    }
    if (is_first_) into->AddAll();
    is_first_ = false;
    return pages;
  }

 private:
  void Protect(const WatchedRange& range, uint64_t first, uint64_t count) {
    uffdio_writeprotect request{};
    request.range = {range.address + first * kPageBytes, count * kPageBytes};
    request.mode = UFFDIO_WRITEPROTECT_MODE_WP;
    while (ioctl(userfaultfd_.fd(), UFFDIO_WRITEPROTECT, &request) != 0) {
      // EAGAIN means that the process's mappings were changing.
      if (errno != EAGAIN) Refused(errno, "UFFDIO_WRITEPROTECT");
    }
  }

  std::vector<WatchedRange> ranges_;
  WrittenPages::Then then_;
  Descriptor userfaultfd_;
  std::vector<std::unique_ptr<WrittenPages>> written_;
  bool is_first_ = true;
};

}  // namespace

std::unique_ptr<DirtyTracker> MakeOutsideTracker(pid_t pid, std::vector<WatchedRange> ranges,
                                                 bool has_own_tables) {
  return std::make_unique<OutsideTracker>(pid, std::move(ranges), has_own_tables);
}

}  // namespace dwcp
