// Threads that build CPU-intensive (compressed) chunks ahead of time, before a stream is ready to
// send them. They serve any sender that has work and space in its flow control window. Each sender
// limits how many of its chunks are built ahead.
#pragma once
#include <atomic>
#include <condition_variable>
#include <cstddef>
#include <mutex>
#include <thread>
#include <vector>

#include "codec/page_encoder.h"
#include "engine/engine_lock.h"

namespace dwcp {

class Engine;

class EncodePool {
 public:
  EncodePool(Engine* engine, EngineLock* mutex, size_t threads)
      : engine_(engine), mutex_(mutex), threads_wanted_(threads) {}
  ~EncodePool() { Stop(); }
  EncodePool(const EncodePool&) = delete;
  EncodePool& operator=(const EncodePool&) = delete;

  size_t size() const { return threads_wanted_; }
  // Starts the first thread, so that an engine that never compresses has none. The others start
  // when there is work for them. Idempotent. The caller holds the engine's lock.
  void Start();
  // Wakes an idle worker to look for work. The caller holds the engine's lock.
  void Kick() {
    if (idle_ > 0) work_.notify_one();
  }
  // Joins all threads. The caller must not hold the engine's lock.
  void Stop();

 private:
  void Run();
  void Grow();

  Engine* engine_;
  EngineLock* mutex_;
  size_t threads_wanted_;
  size_t idle_ = 0;
  bool stopping_ = false;
  std::condition_variable_any work_;
  std::vector<std::thread> threads_;
};

}  // namespace dwcp
