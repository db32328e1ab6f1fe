// The part of PageReceiver for chunks that refer to shared storage. Such a chunk stays
// unacknowledged until other threads have read its pages, or until it times out. Later chunks are
// written meanwhile, and the pages' versions keep the order.
#include <algorithm>
#include <cstring>
#include <utility>

#include "engine/engine.h"
#include "engine/link.h"
#include "engine/transfer/byte_transfer.h"
#include "engine/transfer/transfer.h"

namespace dwcp {
namespace {

// More than a correct sender has in flight. It bounds the memory for pages that were read.
constexpr size_t kWaitingPagesMax = 2 * kRefusablePagesMax;
constexpr uint64_t kRunPagesMax = 32;

}  // namespace

std::shared_ptr<StorageReader> PageReceiver::Storage() {
  std::shared_ptr<StorageReader> storage = link_->content().StorageReaderOf(name_);
  if (storage == nullptr || waiting_pages_ > kWaitingPagesMax) return nullptr;
  if (wakeup_ != nullptr) return storage;
  auto wakeup = std::make_shared<Wakeup>();
  wakeup_watch_ = WakeupWatch::Open(link_->engine(), *wakeup, [this] { OnWakeup(); });
  if (wakeup_watch_ == nullptr) return nullptr;
  wakeup_ = std::move(wakeup);
  return storage;
}

void PageReceiver::BeginReading(StorageReader* storage, std::vector<ContentHash> names,
                                Arrival* chunk) {
  chunk->read = storage->Read(std::move(names), [wakeup = wakeup_] { wakeup->Signal(); });
  chunk->deadline_us = Engine::NowUs() + storage->timeout_us();
  if (chunk->read == nullptr) WriteStoredPages(chunk);
}

void PageReceiver::Wait(Arrival chunk) {
  waiting_pages_ += chunk.stored.size();
  if (chunk.read->is_done()) wakeup_->Signal();
  waiting_.push_back(std::move(chunk));
}

void PageReceiver::Tick(uint64_t now_us) {
  if (!waiting_.empty() && waiting_.front().deadline_us <= now_us) wakeup_->Signal();
}

void PageReceiver::OnWakeup() {
  const uint64_t now_us = Engine::NowUs();
  const auto due = std::find_if(waiting_.begin(), waiting_.end(), [now_us](const Arrival& chunk) {
    return chunk.read->is_done() || chunk.deadline_us <= now_us;
  });
  if (due == waiting_.end()) return;
  Arrival chunk = std::move(*due);
  waiting_.erase(due);
  waiting_pages_ -= chunk.stored.size();
  // One chunk per turn, so that this thread's streams are served in between.
  if (!waiting_.empty()) wakeup_->Signal();
  {
    Engine::Unlocked unlocked(link_->engine());
    WriteStoredPages(&chunk);
  }
  Finish(chunk);
  link_->AckChanged(this);
  for (Stream* stream : link_->streams()) stream->AcksDue();
}

// Neighbouring pages are gathered, because each write into another process is a system call.
void PageReceiver::WriteStoredPages(Arrival* chunk) {
  alignas(64) uint8_t run[kRunPagesMax * kPageBytes];
  uint64_t first = 0, end = 0;
  const auto write_run = [&] {
    if (first < end) chunk->admitted += WriteRunIfNewer(chunk->seq, first, end, false, run);
  };
  for (size_t i = 0; i < chunk->stored.size(); i++) {
    const uint32_t page = chunk->stored[i];
    const uint8_t* bytes = chunk->read == nullptr ? nullptr : chunk->read->Page(i);
    if (bytes == nullptr) {
      std::lock_guard<std::mutex> lock(StripeOf(page));
      chunk->Count(page, WriteRebuiltPage(chunk->seq, page, nullptr, kNeverWritten));
      continue;
    }
    static_assert(kStripePages % kRunPagesMax == 0, "one lock covers a run");
    if (page != end || page % kRunPagesMax == 0) {
      write_run();
      first = end = page;
    }
    std::memcpy(run + (end++ - first) * kPageBytes, bytes, kPageBytes);
  }
  write_run();
  chunk->read.reset();
}

}  // namespace dwcp
