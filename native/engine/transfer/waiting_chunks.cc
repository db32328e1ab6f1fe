// The part of PageReceiver for chunks that refer to shared storage. Such a chunk stays
// unacknowledged until other threads have read its pages, or until it times out. Later chunks are
// written meanwhile, and the pages' versions keep the order.
#include <fcntl.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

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

// Wakes the I/O thread. Reading threads share it, because they may outlive the engine.
struct PageReceiver::Bell {
  ~Bell() {
    if (fd >= 0) close(fd);
  }
  void Ring() const { eventfd_write(fd, 1); }
  const int fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
};

PageReceiver::~PageReceiver() {
  if (bell_watch_ == nullptr) return;
  bell_watch_->Shut();
  link_->engine()->first_loop()->Bury(std::move(bell_watch_));
}

std::shared_ptr<StorageReader> PageReceiver::Storage() {
  std::shared_ptr<StorageReader> storage = link_->content().StorageReaderOf(name_);
  if (storage == nullptr || waiting_pages_ > kWaitingPagesMax) return nullptr;
  if (bell_ != nullptr) return storage;
  auto bell = std::make_shared<Bell>();
  const int watched = fcntl(bell->fd, F_DUPFD_CLOEXEC, 0);
  if (watched < 0) return nullptr;
  bell_ = std::move(bell);
  bell_watch_ = std::make_unique<LocalSocket>(
      link_->engine(), watched, EPOLLIN, this,
      [](void* self, uint32_t) { static_cast<PageReceiver*>(self)->OnBell(); });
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
  eventfd_t rings;
  eventfd_read(bell_->fd, &rings);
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
