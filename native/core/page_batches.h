// Schedules a sender's batches of pages: which pages go into the next chunk, whether they may be
// sent by reference or by zero-copy RDMA, and when a batch is complete. Refusable pages are those
// that the receiver may refuse: deltas, references and zero-copy writes. Refused pages are resent
// first, in full.
#pragma once
#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <vector>

#include "core/check.h"
#include "memory/page_set.h"

namespace dwcp {

class PageBatches {
  struct Batch;

 public:
  static constexpr uint64_t kHugePagePages = 512;
  static constexpr int kAnyStream = -1;
  // A slice of a batch: its pages in [first, end). One thread builds a chunk from it, and may
  // iterate over it without the lock.
  struct Slice {
    uint64_t After(uint64_t page) const { return batch->pages.Next(page + 1); }

    Batch* batch = nullptr;
    uint64_t first = 0;
    uint64_t end = 0;
    bool is_resend = false;
    int stream = kAnyStream;  // gets the remainder first
  };
  static constexpr uint64_t kNoSliceLimit = ~uint64_t{0};

  explicit PageBatches(uint64_t page_count) : page_count_(page_count) {}

  uint64_t page_count() const { return page_count_; }
  bool empty() const { return batches_.empty(); }
  size_t size() const { return batches_.size(); }
  bool full() const { return batches_.size() >= kBatchesMax; }
  // Whether every page of every batch is in a chunk. Refused pages may still have to be resent.
  bool all_in_chunks() const { return staged_ == batches_.size(); }
  // Whether the newest batch has no pages left to take. Threads may still be building its chunks.
  bool all_taken() const { return batches_.empty() || batches_.back().handed_out(); }
  // Pages that were added or refused, and are not acknowledged yet.
  uint64_t pending_pages() const { return pending_pages_; }
  uint64_t refusals_received() const { return refusals_received_; }

  // Queues a batch of pages, to be taken in slices of at most `slice_pages` pages. `last_seq` is
  // the highest chunk sequence number assigned so far.
  void Add(const PageSet& pages, uint64_t slice_pages, uint64_t last_seq);
  bool HasWork() { return Next() != nullptr; }
  // A slice for a particular stream ends where a huge page does, and so may exceed `pages_max`. The
  // receiver writes a huge page under one lock, so its threads would wait if they shared one.
  Slice Take(uint64_t pages_max, int stream = kAnyStream);
  // Records that a chunk was built from the pages of `slice` that lie before `page`. `refusable` of
  // them were sent in a form that the receiver may refuse, such as a delta.
  void Built(const Slice& slice, uint64_t page, uint64_t refusable, uint64_t last_seq);
  // Records the acknowledgement of a chunk of `pages` pages, `refusable` of which were sent in a
  // form that the receiver may refuse.
  void Released(uint64_t pages, uint64_t refusable);
  // Removes the batches that are fully acknowledged, and returns their number.
  size_t TakeCompletedBatches(uint64_t cumulative);

  // Whether more pages may be sent in a form that the receiver can refuse (delta, reference or
  // zero-copy write). Their number is limited, because the receiver's log of refusals is bounded.
  bool MaySendRefusable() const;
  // Records how many pages the receiver has refused in total (modulo 2^16), as reported in an
  // acknowledgement. A refused page must be resent in full.
  void SetReportedRefusals(uint16_t refusals);
  // Handles a list of pages that the receiver refused and needs resent in full. Refusals are
  // numbered, and this list starts at number `first`. Calls `on_refusal` for each new one. Returns
  // false if the peer refuses more pages than it could, or a page outside the region.
  template <typename OnRefusal>
  bool Refused(uint64_t first, const uint32_t* pages, size_t count, OnRefusal on_refusal) {
    // The receiver numbers the pages that it refuses, and a gap shows that an earlier list was
    // lost. Ignore this list: the receiver repeats all refusals that we have not confirmed.
    if (first > refusals_received_ + 1) return true;
    for (size_t i = static_cast<size_t>(refusals_received_ + 1 - first); i < count; i++) {
      if (!Refuse(pages[i])) return false;
      on_refusal(pages[i]);
    }
    return true;
  }

  // Whether the next slice may be sent by zero-copy RDMA writes.
  bool MayUseZeroCopy();
  // Bracket a zero-copy chunk: call BeginZeroCopy before Take, and EndZeroCopy once the chunk is
  // acknowledged or converted to an ordinary chunk.
  void BeginZeroCopy();
  void EndZeroCopy();

 private:
  static constexpr size_t kBatchesMax = 64;
  struct Batch {
    Batch(const PageSet& set, uint64_t slice)
        : pages(set), first(set.Next(0)), end(set.End()), cursor(first), slice_pages(slice) {}
    bool handed_out() const { return cursor >= pages.page_count() && left.empty(); }
    bool is_built() const { return handed_out() && building == 0; }
    std::optional<Slice> TakeRemainder(int stream);

    PageSet pages;
    uint64_t first, end;  // all pages lie between these
    uint64_t cursor;      // the first page that is not in a slice yet
    uint64_t slice_pages;
    std::vector<Slice> left;  // remainders of slices that did not fit in their chunks
    uint32_t building = 0;    // chunks that are being built
    uint64_t last_seq = 0;    // once staged, every page is in a chunk up to this sequence
  };

  Batch* Next();
  Batch* NextBeyond(size_t from);
  void FinishStaging(uint64_t last_seq);
  bool Refuse(uint32_t page);

  uint64_t page_count_;
  std::deque<Batch> batches_;
  size_t staged_ = 0;  // how many of the oldest batches are fully assigned to chunks
  uint64_t pending_pages_ = 0;
  uint64_t refusable_pages_ = 0, refusable_acked_ = 0;
  uint64_t zero_copy_chunks_ = 0;
  uint64_t refusals_reported_ = 0, refusals_received_ = 0;
  std::unique_ptr<PageSet> refused_;  // not yet in `resend_`; never empty
  std::unique_ptr<Batch> resend_;
  uint64_t resend_seq_ = 0;  // the last chunk of resent pages, once `resend_` is null
};

}  // namespace dwcp
