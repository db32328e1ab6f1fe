// Pages that one thread reads from a stream and a PageSender sends. A page is kept only until the
// peer has acknowledged it, so the memory is bounded whatever the size of the VM.
//
// Pages are not copied: they stay in the buffer that the stream was read into, and never change
// there. A newer version of a page lies in a later buffer, and buffers are freed in order.
#pragma once
#include <chrono>
#include <cstdint>
#include <deque>
#include <memory>
#include <mutex>
#include <optional>
#include <vector>

#include "memory/page_set.h"
#include "memory/page_table.h"
#include "memory/wakeup.h"

namespace dwcp {

class PageQueue {
 public:
  static constexpr size_t kBufferBytes = 260 * 1024;
  using Buffer = std::unique_ptr<uint8_t[]>;
  struct Page {
    uint32_t number;
    const uint8_t* bytes;  // null for a zero page
  };

  explicit PageQueue(uint64_t page_count) : page_count_(page_count), bytes_of_(page_count) {}
  uint64_t page_count() const { return page_count_; }

  // The reading thread calls these. After an answer of "not yet", `reader_wakeup` fires when it may
  // have changed.
  bool HasCapacity();
  // Queues pages that lie in `*buffer`. If it has to keep that buffer, it leaves another there.
  void Push(const std::vector<Page>& pages, Buffer* buffer);
  bool IsAcknowledged();
  // The last chunk's sequence number, once every page is in a chunk.
  std::optional<uint64_t> LastSequence();
  const Wakeup& reader_wakeup() const { return reader_wakeup_; }

  // The sender calls these. It gives `last_sequence` once every earlier page is in a chunk, and
  // until then gets only a full batch. If there is none even then, `sender_wakeup` fires when there
  // is.
  std::optional<PageSet> Take(std::optional<uint64_t> last_sequence);
  // Frees the oldest batches.
  void Acknowledge(size_t batches);
  // The newest version of a page that was taken and is not acknowledged. Needs no lock.
  const uint8_t* page(uint64_t number) const;
  uint64_t waiting_pages();
  const Wakeup& sender_wakeup() const { return sender_wakeup_; }

 private:
  // Returns `is_met`, and otherwise arranges for the reader's wakeup to be signalled.
  bool Await(bool is_met);
  void WakeReader();
  void AdaptWaitingLimit();
  size_t waiting_limit() const;  // in buffers

  const uint64_t page_count_;
  Wakeup reader_wakeup_, sender_wakeup_;
  PageTable<const uint8_t*> bytes_of_;  // accessed atomically

  std::mutex mutex_;  // guards the fields below
  std::vector<uint32_t> waiting_;
  size_t waiting_buffers_ = 0;
  double buffer_share_ = 1;  // the share of a batch's time that the sender needs for one buffer
  // When the sender took the batch that it is working on.
  std::optional<std::chrono::steady_clock::time_point> taken_at_;
  std::deque<Buffer> kept_;
  std::deque<size_t> batch_buffers_;  // how many of `kept_` each unacknowledged batch has
  // The newest is used first, because it is the likeliest to be in the processor's cache.
  std::vector<Buffer> free_;
  std::optional<uint64_t> last_sequence_ = 0;
  bool reader_waits_ = false;
  bool sender_waits_ = true;
};

}  // namespace dwcp
