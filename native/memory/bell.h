// An eventfd with which any thread wakes one that polls it.
#pragma once
#include <sys/eventfd.h>
#include <unistd.h>

namespace dwcp {

class Bell {
 public:
  Bell() = default;
  Bell(const Bell&) = delete;
  Bell& operator=(const Bell&) = delete;
  ~Bell() {
    if (fd_ >= 0) close(fd_);
  }
  // Negative if the process was out of descriptors.
  int fd() const { return fd_; }
  void Ring() const { eventfd_write(fd_, 1); }
  void Silence() const {
    eventfd_t rings;
    eventfd_read(fd_, &rings);
  }

 private:
  const int fd_ = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
};

}  // namespace dwcp
