// The rules of a sender of pages: which pages go into the next chunk, whether a name or a card may
// carry them, and when a batch counts as landed. Refused pages go first, as whole copies.
#pragma once
#include <cstdint>
#include <deque>
#include <memory>
#include <vector>

#include "core/check.h"
#include "memory/page_set.h"

namespace dwcp {

class PageBatches {
  struct Batch;

 public:
  // The pages of one batch from `first` up to `end`. One thread builds a chunk of a share, and may
  // walk the share without the lock.
  struct Share {
    uint64_t After(uint64_t page) const { return batch->pages.Next(page + 1); }

    Batch* batch = nullptr;
    uint64_t first = 0;
    uint64_t end = 0;
    bool is_resend = false;
  };
  static constexpr uint64_t kUnspread = ~uint64_t{0};

  explicit PageBatches(uint64_t page_count) : page_count_(page_count) {}

  uint64_t page_count() const { return page_count_; }
  bool empty() const { return batches_.empty(); }
  bool full() const { return batches_.size() >= kBatchesMax; }
  // Every page of every batch is in a chunk. Refused pages may yet follow.
  bool all_in_chunks() const { return staged_ == batches_.size(); }
  // Pages that were added or refused, and are not acknowledged yet.
  uint64_t pending_pages() const { return pending_pages_; }
  uint64_t refusals_heard() const { return refusals_heard_; }

  // A share of this batch has at most `share_pages`. `last_seq` is always the newest sequence
  // named.
  void Add(const PageSet& pages, uint64_t share_pages, uint64_t last_seq);
  bool HasWork() { return Next() != nullptr; }
  Share Take(uint64_t pages_max);
  // The share's pages before `page` are in a chunk. The receiver may refuse `named` of them.
  void Built(const Share& share, uint64_t page, uint64_t named, uint64_t last_seq);
  // A chunk with so many pages was acknowledged.
  void Released(uint64_t pages, uint64_t named);
  // Removes the batches that have landed, and returns their number.
  size_t TakeLanded(uint64_t cumulative);

  // The receiver remembers a bounded number of refusals, so pages that it may refuse are bounded.
  bool MayName() const;
  // An acknowledgement carries the number of refusals so far, modulo 2^16.
  void Told(uint16_t refusals);
  // Refusals from number `first` on; `heard` gets each page once. False when the peer refuses more
  // than was named, or a page outside the region.
  template <typename OnHeard>
  bool Refused(uint64_t first, const uint32_t* pages, size_t count, OnHeard heard) {
    // The receiver will repeat the refusals that lie between.
    if (first > refusals_heard_ + 1) return true;
    for (size_t i = static_cast<size_t>(refusals_heard_ + 1 - first); i < count; i++) {
      if (!Refuse(pages[i])) return false;
      heard(pages[i]);
    }
    return true;
  }

  // Whether a card may write the next share into its place.
  bool MayWriteDirectly();
  // Around a chunk that a card writes: from before Take until the chunk is acknowledged or copied.
  void DirectBegins();
  void DirectEnded();

 private:
  static constexpr size_t kBatchesMax = 64;
  struct Batch {
    Batch(const PageSet& set, uint64_t share)
        : pages(set), cursor(set.Next(0)), share_pages(share) {}
    bool handed_out() const { return cursor >= pages.page_count() && left.empty(); }

    PageSet pages;
    uint64_t cursor;  // the first page that nobody took yet
    uint64_t share_pages;
    std::vector<Share> left;  // the rests of shares that did not fit in their chunks
    uint32_t building = 0;    // chunks
    uint64_t last_seq = 0;    // once staged, every page is in a chunk up to this sequence
  };

  Batch* Next();
  void FinishStaging(uint64_t last_seq);
  bool Refuse(uint32_t page);

  uint64_t page_count_;
  std::deque<Batch> batches_;
  size_t staged_ = 0;  // so many of the oldest batches are wholly in chunks
  uint64_t pending_pages_ = 0;
  uint64_t named_pages_ = 0, named_acked_ = 0;
  uint64_t direct_chunks_ = 0;
  uint64_t refusals_told_ = 0, refusals_heard_ = 0;
  std::unique_ptr<PageSet> refused_;  // not yet in `resend_`; never empty
  std::unique_ptr<Batch> resend_;
  uint64_t resend_seq_ = 0;  // every refused page was sent whole up to here, once `resend_` is null
};

}  // namespace dwcp
