#include "guard/server.h"

#include <sys/socket.h>
#include <sys/un.h>

#include <stdexcept>

#include "guard/system.h"

namespace dwcp {
namespace {

constexpr int kBacklog = 64;
// An agent that hangs in the middle of a request must not keep out the others.
constexpr uint64_t kClientTimeoutUs = 2'000'000;

// In other namespaces, a request's pids and deadlines would mean something else.
void RequireSameNamespaces(int client) {
  ucred peer{};
  socklen_t size = sizeof peer;
  getsockopt(client, SOL_SOCKET, SO_PEERCRED, &peer, &size);
  for (const std::string name : {"/ns/pid", "/ns/time"}) {
    if (ReadLink("/proc/" + std::to_string(peer.pid) + name) == ReadLink("/proc/self" + name)) {
      continue;
    }
    throw std::runtime_error(
        "the agent is in another PID or time namespace\n"
        "Run the agent and the guard on the host itself.");
  }
}

}  // namespace

Server::Server(const std::string& path, Handler handler)
    : listener_(socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0), "socket"),
      handler_(std::move(handler)) {
  // The path never disappears during a restart, because an agent takes that for "no guard".
  const std::string draft = path + ".new";
  sockaddr_un address{AF_UNIX, {}};
  if (draft.size() >= sizeof address.sun_path) throw std::runtime_error(path + " is too long");
  draft.copy(address.sun_path, draft.size());
  unlink(draft.c_str());
  if (bind(listener_.fd(), reinterpret_cast<sockaddr*>(&address), sizeof address) != 0 ||
      listen(listener_.fd(), kBacklog) != 0 || rename(draft.c_str(), path.c_str()) != 0) {
    throw std::system_error(errno, std::generic_category(), "listening at " + path);
  }
}

pollfd Server::awaited() const {
  const short event = answer_.empty() ? POLLIN : POLLOUT;
  return {client_ ? client_->fd() : listener_.fd(), event, 0};
}

void Server::Step() {
  if (!client_) {
    const int fd = accept4(listener_.fd(), nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC);
    if (fd < 0) return;
    client_.emplace(fd, "accept");
    drop_at_us_ = NowUs() + kClientTimeoutUs;
  }
  const bool is_late = NowUs() >= drop_at_us_;
  if ((!answer_.empty() || Receive()) && (answer_.empty() || Send()) && !is_late) return;
  client_.reset();
  request_.clear();
  answer_.clear();
}

bool Server::Receive() {
  char piece[16384];
  for (ssize_t bytes; (bytes = read(client_->fd(), piece, sizeof piece)) != 0;) {
    if (bytes < 0) return errno == EAGAIN;
    request_.append(piece, static_cast<size_t>(bytes));
    if (request_.size() > kRequestBytesMax) return false;
  }
  answer_ = Format(Answer());
  return true;
}

bool Server::Send() {
  const ssize_t bytes = send(client_->fd(), answer_.data(), answer_.size(), MSG_NOSIGNAL);
  if (bytes < 0) return errno == EAGAIN;
  return !answer_.erase(0, static_cast<size_t>(bytes)).empty();
}

Message Server::Answer() const {
  try {
    RequireSameNamespaces(client_->fd());
    const std::optional<Message> request = Parse(request_);
    if (!request) throw std::runtime_error("the request is malformed");
    return handler_(*request);
  } catch (const std::exception& error) {
    return {"error", error.what(), {}};
  }
}

}  // namespace dwcp
