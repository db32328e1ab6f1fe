#include "qemu/send_buffer.h"

#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <sys/xattr.h>
#include <unistd.h>

#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <string>
#include <utility>

namespace dwcp::qemu {
namespace {

namespace fs = std::filesystem;

constexpr auto kInterval = std::chrono::milliseconds(20);
// The kernel doubles this, and about 3 MiB of pages then fit.
constexpr int kEnlargedBytes = 2 << 20;
// In bytes per second. Between the two, the size stays as it is.
constexpr double kFastRate = 300e6, kSlowRate = 150e6;

// Nothing else may be duplicated: closing a file can wait for its storage, and a network socket
// would take on our cgroup's traffic class.
bool IsUnixSocket(const fs::path& descriptor) {
  std::error_code ignored;
  if (fs::read_symlink(descriptor, ignored).native().rfind("socket:", 0) != 0) return false;
  char protocol[32] = {};
  getxattr(descriptor.c_str(), "system.sockprotoname", protocol, sizeof protocol - 1);
  return std::strncmp(protocol, "UNIX", 4) == 0;
}

// Returns a duplicate of the peer's descriptor for this connection, or -1. Only one connection is
// ever made to our address.
int OtherEnd(int socket) {
  ucred peer{};
  sockaddr_un ours{};
  socklen_t peer_bytes = sizeof peer, bytes = sizeof ours;
  if (getsockopt(socket, SOL_SOCKET, SO_PEERCRED, &peer, &peer_bytes) != 0) return -1;
  if (getsockname(socket, reinterpret_cast<sockaddr*>(&ours), &bytes) != 0) return -1;
  const int process = static_cast<int>(syscall(SYS_pidfd_open, peer.pid, 0));
  if (process < 0) return -1;
  int found = -1;
  std::error_code error;
  for (fs::directory_iterator each("/proc/" + std::to_string(peer.pid) + "/fd", error);
       found < 0 && !error && each != fs::directory_iterator(); each.increment(error)) {
    if (!IsUnixSocket(each->path())) continue;
    const int theirs = std::atoi(each->path().filename().c_str());
    const int copy = static_cast<int>(syscall(SYS_pidfd_getfd, process, theirs, 0));
    sockaddr_un to{};
    bytes = sizeof to;
    if (getpeername(copy, reinterpret_cast<sockaddr*>(&to), &bytes) == 0 &&
        std::memcmp(&to, &ours, sizeof to) == 0) {
      found = copy;
    } else if (copy >= 0) {
      close(copy);
    }
  }
  close(process);
  return found;
}

}  // namespace

void SendBuffer::Read(int socket, size_t bytes, Clock::time_point now) {
  if (!since_) since_ = now;
  read_bytes_ += bytes;
  if (!is_reachable_ || now - *since_ < kInterval) return;
  const std::chrono::duration<double> took = now - *std::exchange(since_, now);
  const double rate = static_cast<double>(std::exchange(read_bytes_, 0)) / took.count();
  if (is_enlarged() ? rate < kSlowRate : rate > kFastRate) Resize(socket, !is_enlarged());
}

// The duplicate is not kept, because it would hold the connection open after QEMU has closed it.
void SendBuffer::Resize(int socket, bool enlarges) {
  const int theirs = OtherEnd(socket);
  is_reachable_ = theirs >= 0;
  const int bytes = enlarges ? kEnlargedBytes : std::exchange(usual_bytes_, 0) / 2;
  if (theirs < 0) return;
  socklen_t size = sizeof usual_bytes_;
  if (enlarges) getsockopt(theirs, SOL_SOCKET, SO_SNDBUF, &usual_bytes_, &size);
  if (setsockopt(theirs, SOL_SOCKET, SO_SNDBUFFORCE, &bytes, sizeof bytes) != 0) {
    is_reachable_ = false;
    usual_bytes_ = 0;
  }
  close(theirs);
}

}  // namespace dwcp::qemu
