// Descriptor: owns a file descriptor.
#pragma once
#include <unistd.h>

#include <cerrno>
#include <system_error>

namespace dwcp {

class Descriptor {
 public:
  // Takes the result of a system call. Throws std::system_error with `step` if that call failed.
  Descriptor(int fd, const char* step) : fd_(fd) {
    if (fd < 0) throw std::system_error(errno, std::generic_category(), step);
  }
  ~Descriptor() { close(fd_); }
  Descriptor(const Descriptor&) = delete;
  Descriptor& operator=(const Descriptor&) = delete;
  int fd() const { return fd_; }

 private:
  int fd_;
};

}  // namespace dwcp
