#include "qemu/relay.h"

#include <errno.h>
#include <linux/sockios.h>
#include <pthread.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <system_error>

namespace dwcp::qemu {

void Peer::Close() {
  if (fd_ >= 0) close(fd_);
  fd_ = -1;
  queue_.clear();
  written_ = 0;
}

bool Peer::IsAllRead() const {
  int unread = 0;
  return queued_bytes() == 0 && (ioctl(fd_, SIOCOUTQ, &unread) < 0 || unread == 0);
}

void Peer::Write(const uint8_t* bytes, size_t count) {
  if (open()) queue_.insert(queue_.end(), bytes, bytes + count);
}

bool Peer::Flush() {
  while (open() && written_ < queue_.size()) {
    const ssize_t sent =
        send(fd_, queue_.data() + written_, queue_.size() - written_, MSG_NOSIGNAL | MSG_DONTWAIT);
    if (sent < 0 && errno == EINTR) continue;
    if (sent < 0) return errno == EAGAIN;
    written_ += static_cast<size_t>(sent);
  }
  queue_.clear();
  written_ = 0;
  if (ending_ && open()) shutdown(fd_, SHUT_WR);
  ending_ = false;
  return true;
}

ssize_t Peer::Read(uint8_t* bytes, size_t count) {
  for (;;) {
    const ssize_t got = recv(fd_, bytes, count, MSG_DONTWAIT);
    if (got > 0) return got;
    if (got < 0 && errno == EINTR) continue;
    return got < 0 && errno == EAGAIN ? 0 : -1;
  }
}

Relay::Relay(Notify notify) : notify_(std::move(notify)) {
  if (wakeup_.fd() < 0) throw std::system_error(errno, std::generic_category(), "eventfd");
}

Relay::~Relay() = default;

void Relay::Start() {
  thread_ = std::thread([this] { Run(); });
}

void Relay::Stop() {
  if (stopping_.exchange(true)) return;
  Wake();
  if (thread_.joinable()) thread_.join();
}

void Relay::Wake() { wakeup_.Signal(); }

void Relay::Emit(const char* type, std::string message) {
  bool first;
  {
    std::lock_guard<std::mutex> lock(event_mutex_);
    first = events_.empty();
    events_.push_back({type, std::move(message)});
  }
  if (first) notify_();
}

std::vector<RelayEvent> Relay::TakeEvents() {
  std::lock_guard<std::mutex> lock(event_mutex_);
  std::vector<RelayEvent> taken;
  taken.swap(events_);
  return taken;
}

int Relay::AcceptOnce(int* listen_fd, const std::string& path, int* error, bool is_last) {
  const int fd = accept4(*listen_fd, nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC);
  const bool again = fd < 0 && (errno == EAGAIN || errno == EINTR || errno == ECONNABORTED);
  if (again || (fd >= 0 && !is_last)) return fd;
  if (fd < 0) *error = errno;
  close(*listen_fd);
  unlink(path.c_str());
  *listen_fd = -1;
  return fd;
}

short Relay::EventsOf(const std::vector<pollfd>& ready, int fd) {
  for (const pollfd& one : ready) {
    if (fd >= 0 && one.fd == fd) return one.revents;
  }
  return 0;
}

void Relay::Run() {
  pthread_setname_np(pthread_self(), "dwcp-qemu-relay");
  std::vector<pollfd> fds;
  while (!stopping_) {
    fds.clear();
    fds.push_back({wakeup_.fd(), POLLIN, 0});
    Prepare(&fds);
    if (poll(fds.data(), fds.size(), WaitMs()) < 0) continue;
    if (fds.front().revents != 0) wakeup_.Reset();
    if (!stopping_) Turn(fds);
  }
}

}  // namespace dwcp::qemu
