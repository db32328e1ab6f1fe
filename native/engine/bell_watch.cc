#include "engine/bell_watch.h"

#include <fcntl.h>
#include <sys/epoll.h>

#include "engine/engine.h"
#include "engine/pollable.h"

namespace dwcp {

class BellWatch::Watched final : public Pollable {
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
  void Shut() { CloseFd(); }

 private:
  const std::function<void()> on_ring_;
};

std::unique_ptr<BellWatch> BellWatch::Open(Engine* engine, const Bell& bell,
                                           std::function<void()> on_ring) {
  const int fd = fcntl(bell.fd(), F_DUPFD_CLOEXEC, 0);
  if (fd < 0) return nullptr;
  auto watched = std::make_unique<Watched>(engine, fd, std::move(on_ring));
  return std::unique_ptr<BellWatch>(new BellWatch(engine, std::move(watched)));
}

BellWatch::BellWatch(Engine* engine, std::unique_ptr<Watched> watched)
    : engine_(engine), watched_(std::move(watched)) {}

// The loop frees it later, because an event for it may be pending.
BellWatch::~BellWatch() {
  watched_->Shut();
  engine_->first_loop()->Bury(std::move(watched_));
}

}  // namespace dwcp
