// An entry of an I/O loop's epoll set: a descriptor, the events to wait for, and a handler. Only
// the owning loop runs the handler. Any thread that holds the engine's lock may change which events
// are awaited.
#pragma once
#include <cstdint>

namespace dwcp {

class Engine;
class IoLoop;

class Pollable {
 public:
  Pollable(Engine* engine, IoLoop* loop) : engine_(engine), loop_(loop) {}
  virtual ~Pollable();
  Pollable(const Pollable&) = delete;
  Pollable& operator=(const Pollable&) = delete;
  virtual void OnEvents(uint32_t events) = 0;
  int fd() const { return fd_; }
  IoLoop* loop() const { return loop_; }

 protected:
  void Open(int fd, uint32_t interest);
  void CloseFd();
  // Removes the descriptor from epoll but keeps it open. A hang-up would otherwise fire for ever.
  void StopPolling();
  // Sets or clears an epoll event bit, and calls epoll_ctl only if it changed.
  void Want(uint32_t bit, bool wanted);
  bool Wants(uint32_t bit) const { return (interest_ & bit) != 0; }
  Engine* engine_;
  IoLoop* loop_;

 private:
  int fd_ = -1;
  uint32_t interest_ = 0;
};

}  // namespace dwcp
