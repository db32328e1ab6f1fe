#include "relay/pump.h"

#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <sys/socket.h>

#include <chrono>
#include <system_error>
#include <utility>

namespace dwcp::relay {
namespace {

// A fixed, small socket buffer. Otherwise the kernel would let it grow to megabytes, and the data
// queued there would add to the VM's downtime.
constexpr int kSocketBufferBytes = kBatchBytesMax;
constexpr int kBrakedWaitMs = 2;

int Checked(int result, const char* what) {
  if (result < 0) throw std::system_error(errno, std::generic_category(), what);
  return result;
}

size_t TransferredBytes(ssize_t result) {
  if (result < 0 && (errno == EAGAIN || errno == EINTR)) return 0;
  return Checked(static_cast<int>(result), "the relay's local connection broke");
}

// A socket with no events of interest is left out, or its hang-up would wake the thread for ever.
pollfd Interest(int fd, size_t free_bytes, const ByteQueue& out) {
  const auto events =
      static_cast<short>((free_bytes > 0 ? POLLIN : 0) | (out.empty() ? 0 : POLLOUT));
  return {events == 0 ? -1 : fd, events, 0};
}

struct Exchanged {
  size_t read_bytes = 0, written_bytes = 0;
  bool ended = false;
};

Exchanged Exchange(const pollfd& ready, size_t free_bytes, ByteQueue* in, ByteQueue* out) {
  Exchanged done;
  if ((ready.revents & ~POLLIN) != 0 && (ready.events & POLLOUT) != 0) {
    done.written_bytes =
        TransferredBytes(send(ready.fd, out->data(), out->size(), MSG_NOSIGNAL | MSG_DONTWAIT));
    out->Drop(done.written_bytes);
  }
  if ((ready.revents & ~POLLOUT) != 0 && free_bytes > 0) {
    const ssize_t got = recv(ready.fd, in->ReserveTail(free_bytes), free_bytes, MSG_DONTWAIT);
    done.read_bytes = TransferredBytes(got);
    done.ended = got == 0;
    in->Grow(done.read_bytes);
  }
  return done;
}

uint64_t NowUs() {
  return std::chrono::steady_clock::now().time_since_epoch() / std::chrono::microseconds(1);
}

}  // namespace

std::array<int, 2> SocketPair() {
  int pair[2];
  Checked(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, pair), "socketpair");
  return {pair[0], pair[1]};
}

Pump::Pump(int read_fd, int write_fd, std::shared_ptr<PageCache> cache, OnBroken on_broken)
    : cache_(std::move(cache)), on_broken_(std::move(on_broken)), transcoder_(cache_.get()) {
  from_program_.fd = Checked(fcntl(read_fd, F_DUPFD_CLOEXEC, 3), "dup");
  to_program_.fd = Checked(fcntl(write_fd, F_DUPFD_CLOEXEC, 3), "dup");
  if (stop_.fd() < 0) throw std::system_error(EMFILE, std::generic_category(), "eventfd");
  const std::array<int, 2> pair = SocketPair();
  peer_.fd = pair[0];
  carried_.fd = pair[1];
  setsockopt(from_program_.fd, SOL_SOCKET, SO_RCVBUF, &kSocketBufferBytes, sizeof(int));
  for (const int fd : pair) setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &kSocketBufferBytes, sizeof(int));
  thread_ = std::thread([this] { Run(); });
}

Pump::~Pump() {
  stop_.Signal();
  thread_.join();
}

PumpCounters Pump::counters() {
  std::lock_guard<std::mutex> lock(mutex_);
  return counters_;
}

void Pump::Run() {
  pthread_setname_np(pthread_self(), "dwcp-pump");
  try {
    while (!transcoder_.done()) {
      if (!Turn()) return;
    }
    shutdown(peer_.fd, SHUT_WR);
  } catch (const std::exception& error) {
    on_broken_(error.what());
  }
}

bool Pump::Turn() {
  Transcoder& ours = transcoder_;
  const size_t program_capacity = ours.program_capacity(),
               peer_capacity = peer_ended_ ? 0 : ours.peer_capacity();
  pollfd ready[] = {Interest(from_program_.fd, program_capacity, {}),
                    Interest(to_program_.fd, 0, ours.to_program),
                    Interest(peer_.fd, peer_capacity, ours.to_peer),
                    {stop_.fd(), POLLIN, 0}};
  Require(ready[0].fd >= 0 || ready[1].fd >= 0 || ready[2].fd >= 0,
          "the peer relay disconnected in the middle of the stream");
  const int wait_ms = ours.awaits_time() ? kBrakedWaitMs : -1;
  if (poll(ready, 4, wait_ms) < 0 && errno != EINTR) Checked(-1, "poll");
  if (ready[3].revents != 0) return false;

  const size_t written_bytes = Exchange(ready[1], 0, nullptr, &ours.to_program).written_bytes;
  const Exchanged program = Exchange(ready[0], program_capacity, &ours.from_program, nullptr);
  if (program.ended) ours.ProgramEnded();
  peer_ended_ |= Exchange(ready[2], peer_capacity, &ours.from_peer, &ours.to_peer).ended;
  ours.Step(NowUs());
  if (ours.delivered_all() && !std::exchange(program_shut_, true)) {
    shutdown(to_program_.fd, SHUT_WR);
  }

  std::lock_guard<std::mutex> lock(mutex_);
  counters_ = {ours.stage(), counters_.read_bytes + program.read_bytes,
               counters_.written_bytes + written_bytes, ours.savings()};
  return true;
}

}  // namespace dwcp::relay
