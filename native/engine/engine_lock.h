// The engine's one lock. It adds up how long it is held, because that time is serial however many
// cores the host has, and so limits the rate of all links together.
#pragma once
#include <atomic>
#include <cstdint>
#include <mutex>

namespace dwcp {

class EngineLock {
 public:
  void lock();
  void unlock();
  // Leaves out most of the time for which a holder was descheduled. Any thread may call it.
  uint64_t held_ns() const { return held_ns_.load(std::memory_order_relaxed); }

 private:
  std::mutex mutex_;
  uint64_t taken_ns_ = 0;
  std::atomic<uint64_t> held_ns_{0};
};

}  // namespace dwcp
