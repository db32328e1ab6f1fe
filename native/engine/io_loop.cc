#include "engine/io_loop.h"

#include <errno.h>
#include <malloc.h>
#include <pthread.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <mutex>
#include <system_error>
#include <utility>

#include "engine/engine.h"

namespace dwcp {
namespace {

constexpr uint64_t kTickUs = 20000;
// An I/O thread runs its periodic timer less often once no transfer is open and no socket has had
// an event for this long.
constexpr uint64_t kIdleTickUs = 1000000;

class WakeUp final : public Pollable {
 public:
  WakeUp(Engine* engine, IoLoop* loop, int fd) : Pollable(engine, loop) { Open(fd, EPOLLIN); }
  void OnEvents(uint32_t) override {
    uint64_t count;
    while (read(fd(), &count, sizeof count) > 0) {
    }
  }
};

}  // namespace

IoLoop::IoLoop(Engine* engine) : engine_(engine), page_crcs_(kChunkBytesMax / kPageBytes) {
  epoll_fd_ = epoll_create1(EPOLL_CLOEXEC);
  wake_fd_ = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
  if (epoll_fd_ < 0 || wake_fd_ < 0) {
    const int error_number = errno;
    if (epoll_fd_ >= 0) close(epoll_fd_);
    if (wake_fd_ >= 0) close(wake_fd_);
    throw std::system_error(error_number, std::generic_category());
  }
  wake_ = std::make_unique<WakeUp>(engine, this, wake_fd_);
}

IoLoop::~IoLoop() { Close(); }

void IoLoop::Close() {
  if (epoll_fd_ < 0) return;
  pending_deletes_.clear();
  wake_.reset();
  close(epoll_fd_);
  epoll_fd_ = -1;
}

void IoLoop::Start() {
  thread_ = std::thread([this] { Run(); });
}

void IoLoop::Wake() {
  const uint64_t one = 1;
  if (write(wake_fd_, &one, sizeof one) < 0) return;  // a full eventfd is already readable
}

void IoLoop::Run() {
  pthread_setname_np(pthread_self(), "dwcp-io");
  std::vector<epoll_event> events(128);
  int timeout_ms = -1;
  uint64_t last_event_us = 0;
  while (!engine_->stopping()) {
    if (std::exchange(is_trim_due_, false)) malloc_trim(0);
    const int count =
        epoll_wait(epoll_fd_, events.data(), static_cast<int>(events.size()), timeout_ms);
    for (int i = 0; i < count; i++) {
      Engine::Turn turn(engine_);
      auto* target = static_cast<Pollable*>(events[static_cast<size_t>(i)].data.ptr);
      if (target->fd() >= 0) target->OnEvents(events[static_cast<size_t>(i)].events);
    }
    Engine::Turn turn(engine_);
    pending_deletes_.clear();
    const uint64_t now_us = Engine::NowUs();
    if (now_us - last_tick_us_ >= kTickUs) {
      last_tick_us_ = now_us;
      engine_->Tick(this, now_us);
    }
    if (count > 0) last_event_us = now_us;
    // The first loop runs the timers of all links, even if their streams are on other loops.
    const bool has_timers = stream_count > 0 || this == engine_->first_loop();
    const bool is_idle =
        !has_timers || (now_us - last_event_us >= kIdleTickUs && !engine_->HasTransfers());
    const uint64_t wait_us = engine_->UntilPacedUs(now_us, is_idle ? kIdleTickUs : kTickUs);
    timeout_ms = static_cast<int>((wait_us + 999) / 1000);
  }
}

}  // namespace dwcp
