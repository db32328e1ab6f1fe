#include "qemu/send_buffer.h"

#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <cstring>
#include <utility>

#include "qemu/process_sockets.h"

namespace dwcp::qemu {
namespace {

constexpr auto kInterval = std::chrono::milliseconds(20);
// The kernel doubles this, and about 3 MiB of pages then fit.
constexpr int kEnlargedBytes = 2 << 20;
// In bytes per second. Between the two, the size stays as it is.
constexpr double kFastRate = 300e6, kSlowRate = 150e6;

// Returns a duplicate of the peer's descriptor for this connection, or -1. Only one connection is
// ever made to our address.
int OtherEnd(int socket) {
  ucred peer{};
  sockaddr_un ours{};
  socklen_t peer_bytes = sizeof peer, bytes = sizeof ours;
  if (getsockopt(socket, SOL_SOCKET, SO_PEERCRED, &peer, &peer_bytes) != 0) return -1;
  if (getsockname(socket, reinterpret_cast<sockaddr*>(&ours), &bytes) != 0) return -1;
  return DuplicateUnixSocket(peer.pid, [&ours](int theirs) {
    sockaddr_un to{};
    socklen_t to_bytes = sizeof to;
    return getpeername(theirs, reinterpret_cast<sockaddr*>(&to), &to_bytes) == 0 &&
           std::memcmp(&to, &ours, sizeof to) == 0;
  });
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
