#include "engine/stream/page_pipe.h"

#include <fcntl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <atomic>
#include <utility>

namespace dwcp {
namespace {

// A large pipe takes a whole chunk, which saves system calls and wake-ups of the receiver. But
// pipes count against a limit for the whole user, 64 MiB by default, and a link may have 128
// streams.
constexpr int kLargePipeBytes = 1 << 20, kSmallPipeBytes = 256 << 10;
constexpr int kLargePipesMax = 16;

std::atomic<int> open_pipe_count{0};

}  // namespace

bool PagePipe::Open() {
  if (ends_[0] >= 0) return true;
  if (pipe2(ends_, O_NONBLOCK | O_CLOEXEC) != 0) return false;
  const auto resize = [this](int bytes) { return fcntl(ends_[1], F_SETPIPE_SZ, bytes) >= 0; };
  const bool may_be_large = ++open_pipe_count <= kLargePipesMax;
  return (may_be_large && resize(kLargePipeBytes)) || resize(kSmallPipeBytes);
}

void PagePipe::Close() {
  if (ends_[0] < 0) return;
  for (int& end : ends_) close(std::exchange(end, -1));
  open_pipe_count--;
}

ssize_t PagePipe::Send(int socket, iovec* parts, int count, size_t frame_bytes) {
  if (held_bytes_ == 0 && !copies_) {
    const ssize_t taken =
        Open() ? vmsplice(ends_[1], parts, static_cast<size_t>(count), SPLICE_F_NONBLOCK) : -1;
    if (taken > 0) {
      held_bytes_ = static_cast<size_t>(taken);
    } else {
      copies_ = true;
      Close();
    }
  }
  if (copies_) {
    msghdr message{};
    message.msg_iov = parts;
    message.msg_iovlen = static_cast<size_t>(count);
    return sendmsg(socket, &message, MSG_NOSIGNAL | MSG_DONTWAIT);
  }
  const unsigned flags = SPLICE_F_NONBLOCK | (held_bytes_ < frame_bytes ? SPLICE_F_MORE : 0);
  // Unlike sendmsg, splice cannot suppress SIGPIPE. Node ignores that signal.
  const ssize_t sent = splice(ends_[0], nullptr, socket, nullptr, held_bytes_, flags);
  if (sent > 0) held_bytes_ -= static_cast<size_t>(sent);
  return sent;
}

}  // namespace dwcp
