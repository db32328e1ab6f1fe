#include "engine/wakeup_watch.h"

#include <fcntl.h>
#include <sys/epoll.h>

#include "engine/engine.h"
#include "engine/pollable.h"

namespace dwcp {

class WakeupWatch::Watched final : public Pollable {
 public:
  Watched(Engine* engine, int fd, std::function<void()> on_ring)
      : Pollable(engine, engine->first_loop()), on_ring_(std::move(on_ring)) {
    Open(fd, EPOLLIN);
  }
  void OnEvents(uint32_t) override {
    eventfd_t rings;
    eventfd_read(fd(), &rings);
    on_ring_();
  }
  void CloseDescriptor() { CloseFd(); }

 private:
  const std::function<void()> on_ring_;
};

std::unique_ptr<WakeupWatch> WakeupWatch::Open(Engine* engine, const Wakeup& wakeup,
                                               std::function<void()> on_ring) {
  const int fd = fcntl(wakeup.fd(), F_DUPFD_CLOEXEC, 0);
  if (fd < 0) return nullptr;
  auto watched = std::make_unique<Watched>(engine, fd, std::move(on_ring));
  return std::unique_ptr<WakeupWatch>(new WakeupWatch(engine, std::move(watched)));
}

WakeupWatch::WakeupWatch(Engine* engine, std::unique_ptr<Watched> watched)
    : engine_(engine), watched_(std::move(watched)) {}

// The loop frees it later, because an event for it may be pending.
WakeupWatch::~WakeupWatch() {
  watched_->CloseDescriptor();
  engine_->first_loop()->DeleteLater(std::move(watched_));
}

}  // namespace dwcp
