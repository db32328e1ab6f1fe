// An eventfd with which any thread wakes one that polls it.
#pragma once
#include <sys/eventfd.h>
#include <unistd.h>

namespace dwcp {

class Wakeup {
 public:
  Wakeup() = default;
  Wakeup(const Wakeup&) = delete;
  Wakeup& operator=(const Wakeup&) = delete;
  ~Wakeup() {
    if (fd_ >= 0) close(fd_);
  }
  // Negative if the process was out of descriptors.
  int fd() const { return fd_; }
  void Signal() const { eventfd_write(fd_, 1); }
  void Reset() const {
    eventfd_t signals;
    eventfd_read(fd_, &signals);
  }

 private:
  const int fd_ = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
};

}  // namespace dwcp
