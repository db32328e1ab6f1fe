#include "memory/page_queue.h"

#include <algorithm>
#include <utility>

#include "memory/page_kernels.h"
#include "memory/region.h"

namespace dwcp {
namespace {

// Few pages may wait for the sender, because QEMU takes them for delivered. If it pauses the VM by
// itself, they add to the downtime. So a batch is what the sender gets through in about this time.
constexpr std::chrono::duration<double> kBatchTime = std::chrono::milliseconds(20);
constexpr double kShareWeight = 1.0 / 8;
constexpr size_t kWaitingBuffersMax = 8;
constexpr size_t kWaitingPagesMax = 32768;
// Pages in chunks may be many more, for a long round trip or while storage is read.
constexpr size_t kKeptBuffersMax = 512;

}  // namespace

bool PageQueue::Await(bool is_met) {
  reader_waits_ = reader_waits_ || !is_met;
  return is_met;
}

void PageQueue::WakeReader() {
  if (std::exchange(reader_waits_, false)) reader_wakeup_.Signal();
}

bool PageQueue::HasCapacity() {
  std::lock_guard<std::mutex> lock(mutex_);
  return Await(waiting_buffers_ < waiting_limit() && waiting_.size() < kWaitingPagesMax &&
               kept_.size() < kKeptBuffersMax);
}

void PageQueue::Push(const std::vector<Page>& pages, Buffer* buffer) {
  if (pages.empty()) return;
  std::lock_guard<std::mutex> lock(mutex_);
  for (const Page& page : pages) {
    // Even storing null would allocate the entries of all unused RAM.
    if (page.bytes != nullptr || bytes_of_[page.number] != nullptr) {
      __atomic_store_n(&bytes_of_[page.number], page.bytes, __ATOMIC_RELEASE);
    }
    waiting_.push_back(page.number);
  }
  last_sequence_.reset();
  if (std::exchange(sender_waits_, false)) sender_wakeup_.Signal();
  if (std::none_of(pages.begin(), pages.end(), [](const Page& page) { return page.bytes; })) return;
  kept_.push_back(std::move(*buffer));
  waiting_buffers_++;
  if (free_.empty()) return buffer->reset(new uint8_t[kBufferBytes]);
  *buffer = std::move(free_.back());
  free_.pop_back();
}

bool PageQueue::IsAcknowledged() {
  std::lock_guard<std::mutex> lock(mutex_);
  return Await(waiting_.empty() && batch_buffers_.empty());
}

std::optional<uint64_t> PageQueue::LastSequence() {
  std::lock_guard<std::mutex> lock(mutex_);
  Await(last_sequence_.has_value());
  return last_sequence_;
}

std::optional<PageSet> PageQueue::Take(std::optional<uint64_t> last_sequence) {
  std::lock_guard<std::mutex> lock(mutex_);
  // While the sender is still busy, a small batch may as well grow.
  if (!last_sequence && waiting_buffers_ < waiting_limit()) return std::nullopt;
  if (taken_at_) AdaptWaitingLimit();
  sender_waits_ = waiting_.empty();
  if (sender_waits_) {
    if (!last_sequence_) WakeReader();
    last_sequence_ = last_sequence;
    return std::nullopt;
  }
  PageSet batch(page_count_);
  for (const uint32_t page : waiting_) batch.Add(page);
  waiting_.clear();
  taken_at_ = std::chrono::steady_clock::now();
  batch_buffers_.push_back(std::exchange(waiting_buffers_, 0));
  WakeReader();
  return batch;
}

// The sender works in bursts. Shrinking after each pause would make small chunks, which compress
// badly, so the limit follows an average.
void PageQueue::AdaptWaitingLimit() {
  const auto took = std::chrono::steady_clock::now() - *std::exchange(taken_at_, std::nullopt);
  buffer_share_ += kShareWeight * (took / kBatchTime / waiting_limit() - buffer_share_);
  buffer_share_ = std::clamp(buffer_share_, 0.5 / kWaitingBuffersMax, 2.0);
}

size_t PageQueue::waiting_limit() const {
  return std::clamp<size_t>(1 / buffer_share_, 1, kWaitingBuffersMax);
}

void PageQueue::Acknowledge(size_t batches) {
  if (batches == 0) return;
  std::lock_guard<std::mutex> lock(mutex_);
  const bool was_full = kept_.size() >= kKeptBuffersMax;
  for (; batches > 0; batches--, batch_buffers_.pop_front()) {
    for (size_t left = batch_buffers_.front(); left > 0; left--, kept_.pop_front()) {
      free_.push_back(std::move(kept_.front()));
    }
  }
  if (was_full || batch_buffers_.empty()) WakeReader();
}

// A faulty peer may ask for any page again. It then gets other bytes of the same VM, because
// buffers are reused but never freed.
const uint8_t* PageQueue::page(uint64_t number) const {
  const uint8_t* bytes = __atomic_load_n(&bytes_of_[number], __ATOMIC_ACQUIRE);
  return bytes == nullptr ? kZeroPage : bytes;
}

uint64_t PageQueue::waiting_pages() {
  std::lock_guard<std::mutex> lock(mutex_);
  return waiting_.size();
}

}  // namespace dwcp
