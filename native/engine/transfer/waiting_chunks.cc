// The part of PageReceiver for chunks that refer to a disk. Such a chunk stays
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

bool PageReceiver::Arrival::AddStored(const StorageReaders& readers, uint64_t page,
                                      const ContentHash& name) {
  const auto reader = std::find_if(readers.begin(), readers.end(),
                                   [&](const auto& each) { return each->Knows(name); });
  if (reader == readers.end()) return false;
  auto group = std::find_if(stored.begin(), stored.end(),
                            [&](const StoredPages& each) { return each.reader == *reader; });
  if (group == stored.end()) group = stored.insert(group, {*reader, {}, {}, nullptr});
  group->pages.push_back(static_cast<uint32_t>(page));
  group->names.push_back(name);
  stored_pages++;
  return true;
}

bool PageReceiver::Arrival::is_read() const {
  return std::all_of(stored.begin(), stored.end(), [](const StoredPages& each) {
    return each.read == nullptr || each.read->is_done();
  });
}

StorageReaders PageReceiver::Storage() {
  StorageReaders readers = link_->content().StorageReadersOf(name_);
  if (readers.empty() || waiting_pages_ > kWaitingPagesMax) return {};
  if (wakeup_ != nullptr) return readers;
  auto wakeup = std::make_shared<Wakeup>();
  wakeup_watch_ = WakeupWatch::Open(link_->engine(), *wakeup, [this] { OnWakeup(); });
  if (wakeup_watch_ == nullptr) return {};
  wakeup_ = std::move(wakeup);
  return readers;
}

void PageReceiver::BeginReading(Arrival* chunk) {
  for (StoredPages& each : chunk->stored) {
    each.read = each.reader->Read(std::move(each.names), [wakeup = wakeup_] { wakeup->Signal(); });
    chunk->deadline_us = std::max(chunk->deadline_us, Engine::NowUs() + each.reader->timeout_us());
  }
}

void PageReceiver::Wait(Arrival chunk) {
  waiting_pages_ += chunk.stored_pages;
  if (chunk.is_read()) wakeup_->Signal();
  waiting_.push_back(std::move(chunk));
}

void PageReceiver::Tick(uint64_t now_us) {
  const auto is_late = [now_us](const Arrival& chunk) { return chunk.deadline_us <= now_us; };
  if (std::any_of(waiting_.begin(), waiting_.end(), is_late)) wakeup_->Signal();
}

void PageReceiver::OnWakeup() {
  const uint64_t now_us = Engine::NowUs();
  const auto due = std::find_if(waiting_.begin(), waiting_.end(), [now_us](const Arrival& chunk) {
    return chunk.is_read() || chunk.deadline_us <= now_us;
  });
  if (due == waiting_.end()) return;
  Arrival chunk = std::move(*due);
  waiting_.erase(due);
  waiting_pages_ -= chunk.stored_pages;
  // One chunk per turn, so that this thread's streams are served in between.
  if (!waiting_.empty()) wakeup_->Signal();
  {
    Engine::Unlocked unlocked(link_->engine());
    const NumaPreference preference(numa_nodes_);
    for (const StoredPages& stored : chunk.stored) WriteStoredPages(stored, &chunk);
    chunk.stored.clear();
  }
  Finish(chunk);
  link_->AckChanged(this);
  for (Stream* stream : link_->streams()) stream->AcksDue();
}

// Neighbouring pages are gathered, because each write into another process is a system call.
void PageReceiver::WriteStoredPages(const StoredPages& stored, Arrival* chunk) {
  alignas(64) uint8_t run[kRunPagesMax * kPageBytes];
  uint64_t first = 0, end = 0;
  const auto write_run = [&] {
    if (first < end) chunk->admitted += WriteRunIfNewer(chunk->seq, first, end, false, run);
  };
  for (size_t i = 0; i < stored.pages.size(); i++) {
    const uint32_t page = stored.pages[i];
    const uint8_t* bytes = stored.read == nullptr ? nullptr : stored.read->Page(i);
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
}

}  // namespace dwcp
