// Stores the pages of migrated memory regions in the content cache. It runs on its own low-priority
// thread, so that it never delays a switchover.
#pragma once
#include <condition_variable>
#include <deque>
#include <memory>
#include <mutex>
#include <thread>

#include "cache/content_store.h"
#include "memory/region.h"

namespace dwcp {

class ContentFiller {
 public:
  // The most regions that may wait to be cached. The limit is low, because each waiting region
  // keeps a VM's memory allocated.
  static constexpr size_t kWaitingMax = 4;

  explicit ContentFiller(std::shared_ptr<ContentStore> store);
  ~ContentFiller() { Stop(); }

  // Queues the region. Returns false, and skips the region, if the queue is full.
  bool Keep(std::shared_ptr<Region> region);
  bool busy();
  // Stops at once. Pages stored so far stay.
  void Stop();

 private:
  void Run();
  void Store(Region& region);
  bool stopping();

  std::shared_ptr<ContentStore> store_;
  std::mutex mutex_;
  std::condition_variable work_;
  std::deque<std::shared_ptr<Region>> waiting_;
  bool storing_ = false;
  bool stopping_ = false;
  std::thread thread_;
};

}  // namespace dwcp
