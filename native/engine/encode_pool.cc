#include "engine/encode_pool.h"

#include <pthread.h>

#include "engine/engine.h"

namespace dwcp {

void EncodePool::Start() {
  if (stopping_ || !threads_.empty()) return;
  threads_.emplace_back([this] { Run(); });
}

void EncodePool::Grow() {
  if (idle_ > 0 || threads_.size() == threads_wanted_) return;
  try {
    threads_.emplace_back([this] { Run(); });
  } catch (const std::system_error&) {
    threads_wanted_ = threads_.size();
  }
}

void EncodePool::Stop() {
  {
    std::lock_guard<EngineLock> lock(*mutex_);
    stopping_ = true;
    work_.notify_all();
  }
  for (std::thread& thread : threads_) thread.join();
  threads_.clear();
}

void EncodePool::Run() {
  pthread_setname_np(pthread_self(), "dwcp-encode");
  PageEncoder encoder;
  std::unique_lock<EngineLock> lock(*mutex_);
  while (!stopping_) {
    if (engine_->wanted()) {
      // Let a waiting JavaScript call take the lock first, as the I/O threads do.
      lock.unlock();
      std::this_thread::yield();
      lock.lock();
      continue;
    }
    if (Sender* sender = engine_->NextToEncode()) {
      Kick();
      Grow();
      sender->EncodeAhead(&encoder);
      continue;
    }
    idle_++;
    work_.wait(lock);
    idle_--;
  }
}

}  // namespace dwcp
