#include "cache/content_filler.h"

#include <pthread.h>
#include <sys/resource.h>
#include <unistd.h>

#include <system_error>

#include "memory/page_kernels.h"

namespace dwcp {
namespace {

// The nice value of the thread that fills the cache. SCHED_IDLE is not used, because the thread
// could then starve while it holds the cache's lock.
constexpr int kNiceness = 15;
constexpr uint64_t kPagesPerCheck = 64;

// A file that cannot be searched is not cached.
uint64_t NextData(const Region& region, uint64_t page) {
  try {
    return region.NextData(page);
  } catch (const std::system_error&) {
    return region.page_count();
  }
}

}  // namespace

ContentFiller::ContentFiller(std::shared_ptr<ContentStore> store)
    : store_(std::move(store)), thread_([this] { Run(); }) {}

bool ContentFiller::Keep(std::shared_ptr<Region> region) {
  std::lock_guard<std::mutex> lock(mutex_);
  for (const auto& waiting : waiting_) {
    if (waiting == region) return true;
  }
  if (stopping_ || waiting_.size() == kWaitingMax) return false;
  waiting_.push_back(std::move(region));
  work_.notify_one();
  return true;
}

bool ContentFiller::busy() {
  std::lock_guard<std::mutex> lock(mutex_);
  return storing_ || !waiting_.empty();
}

bool ContentFiller::stopping() {
  std::lock_guard<std::mutex> lock(mutex_);
  return stopping_;
}

void ContentFiller::Stop() {
  {
    std::lock_guard<std::mutex> lock(mutex_);
    stopping_ = true;
    waiting_.clear();
    work_.notify_one();
  }
  if (thread_.joinable()) thread_.join();
}

void ContentFiller::Run() {
  pthread_setname_np(pthread_self(), "dwcp-cache");
  // Linux applies the priority to this thread alone.
  setpriority(PRIO_PROCESS, static_cast<id_t>(gettid()), kNiceness);
  std::unique_lock<std::mutex> lock(mutex_);
  while (!stopping_) {
    if (waiting_.empty()) {
      work_.wait(lock);
      continue;
    }
    std::shared_ptr<Region> region = std::move(waiting_.front());
    waiting_.pop_front();
    storing_ = true;
    lock.unlock();
    Store(*region);
    region.reset();
    store_->Summarise();
    lock.lock();
    storing_ = false;
  }
}

// The guest may still run, so each page is copied first. The copy is hashed and stored. Holes are
// skipped, because reading them would allocate memory.
void ContentFiller::Store(Region& region) {
  alignas(kPageBytes) uint8_t copy[kPageBytes];
  for (uint64_t page = 0, count = 0; (page = NextData(region, page)) < region.page_count();
       page++) {
    if (count++ % kPagesPerCheck == 0 && stopping()) return;
    region.Read(page, copy);
    if (region.error() != 0) return;
    if (IsZeroPage(copy)) continue;
    const PageCrc crc = CrcOfPage(copy);
    const ContentKey& key = *store_->key();
    if (!store_->Append(copy, {key.Hash(copy), key.Fingerprint(crc)})) return;
  }
}

}  // namespace dwcp
