// The part of PageReceiver for chunks that refer to shared storage. Such a chunk stays
// unacknowledged until other threads have read its pages, or until it times out. Later chunks are
// written meanwhile, and the pages' versions keep the order.
#include <algorithm>
#include <utility>

#include "engine/engine.h"
#include "engine/link.h"
#include "engine/transfer/byte_transfer.h"
#include "engine/transfer/transfer.h"

namespace dwcp {
namespace {

// More than a correct sender has in flight. It bounds the memory for pages that were read.
constexpr size_t kWaitingPagesMax = 2 * kNamedPagesMax;

}  // namespace

std::shared_ptr<StorageReader> PageReceiver::Storage() {
  std::shared_ptr<StorageReader> storage = link_->content().StorageReaderOf(name_);
  if (storage == nullptr || waiting_pages_ > kWaitingPagesMax) return nullptr;
  if (bell_ != nullptr) return storage;
  auto bell = std::make_shared<Bell>();
  bell_watch_ = BellWatch::Open(link_->engine(), *bell, [this] { OnBell(); });
  if (bell_watch_ == nullptr) return nullptr;
  bell_ = std::move(bell);
  return storage;
}

void PageReceiver::BeginReading(StorageReader* storage, std::vector<ContentHash> names,
                                Arrival* chunk) {
  chunk->read = storage->Read(std::move(names), [bell = bell_] { bell->Ring(); });
  chunk->deadline_us = Engine::NowUs() + storage->timeout_us();
  if (chunk->read == nullptr) LandStored(chunk);
}

void PageReceiver::Wait(Arrival chunk) {
  waiting_pages_ += chunk.stored.size();
  if (chunk.read->is_done()) bell_->Ring();
  waiting_.push_back(std::move(chunk));
}

void PageReceiver::Tick(uint64_t now_us) {
  if (!waiting_.empty() && waiting_.front().deadline_us <= now_us) bell_->Ring();
}

void PageReceiver::OnBell() {
  const uint64_t now_us = Engine::NowUs();
  const auto due = std::find_if(waiting_.begin(), waiting_.end(), [now_us](const Arrival& chunk) {
    return chunk.read->is_done() || chunk.deadline_us <= now_us;
  });
  if (due == waiting_.end()) return;
  Arrival chunk = std::move(*due);
  waiting_.erase(due);
  waiting_pages_ -= chunk.stored.size();
  // One chunk per turn, so that this thread's streams are served in between.
  if (!waiting_.empty()) bell_->Ring();
  {
    Engine::Outside outside(link_->engine());
    LandStored(&chunk);
  }
  Finish(chunk);
  link_->AckChanged(this);
  for (Stream* stream : link_->streams()) stream->AcksDue();
}

void PageReceiver::LandStored(Arrival* chunk) {
  for (size_t i = 0; i < chunk->stored.size(); i++) {
    const uint32_t page = chunk->stored[i];
    const uint8_t* bytes = chunk->read == nullptr ? nullptr : chunk->read->Page(i);
    const PageDigest digest = bytes == nullptr ? kNeverLanded : digester_.Digest(bytes);
    std::lock_guard<std::mutex> lock(StripeOf(page));
    chunk->Count(page, LandBuilt(chunk->seq, page, bytes, digest));
  }
  chunk->read.reset();
}

}  // namespace dwcp
