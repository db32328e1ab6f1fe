#include "core/page_batches.h"

#include <algorithm>

#include "core/refusal_log.h"

namespace dwcp {

void PageBatches::Add(const PageSet& pages, uint64_t slice_pages, uint64_t last_seq) {
  DWCP_CHECK(pages.page_count() == page_count_, "a batch has the size of its sender's region");
  DWCP_CHECK(!full(), "the batch queue is not full");
  pending_pages_ += pages.Size();
  batches_.emplace_back(pages, slice_pages);
  FinishStaging(last_seq);
}

// Marks batches as fully assigned to chunks, in their order.
void PageBatches::FinishStaging(uint64_t last_seq) {
  while (staged_ < batches_.size() && batches_[staged_].is_built())
    batches_[staged_++].last_seq = last_seq;
}

PageBatches::Batch* PageBatches::Next() {
  if (resend_ == nullptr && refused_ != nullptr) {
    resend_ = std::make_unique<Batch>(*refused_, kNoSliceLimit);
    refused_.reset();
  }
  if (resend_ != nullptr && !resend_->handed_out()) return resend_.get();
  // A batch that may share pages with an earlier one waits until that one is in chunks. If any are
  // zero-copy, it waits for their acknowledgement too, because the older write could arrive last.
  return NextBeyond(zero_copy_chunks_ > 0 ? 0 : staged_);
}

// The first batch from `from` on that has pages left, if each batch up to it lies beyond the pages
// of those before, as in the first round. Waiting would idle the link at the end of every batch.
PageBatches::Batch* PageBatches::NextBeyond(size_t from) {
  uint64_t earlier_end = 0;
  for (size_t i = from; i < batches_.size() && batches_[i].first >= earlier_end; i++) {
    if (!batches_[i].handed_out()) return &batches_[i];
    earlier_end = std::max(earlier_end, batches_[i].end);
  }
  return nullptr;
}

// Another stream's remainder is taken only when the batch has no other page left.
std::optional<PageBatches::Slice> PageBatches::Batch::TakeRemainder(int stream) {
  auto found = std::find_if(left.rbegin(), left.rend(), [stream](const Slice& each) {
    return each.stream == stream || each.stream == kAnyStream || stream == kAnyStream;
  });
  if (found == left.rend() && cursor >= pages.page_count()) found = left.rbegin();
  if (found == left.rend()) return std::nullopt;
  Slice slice = *found;
  left.erase(std::next(found).base());
  slice.stream = stream;
  return slice;
}

PageBatches::Slice PageBatches::Take(uint64_t pages_max, int stream) {
  Batch* batch = Next();
  DWCP_CHECK(batch != nullptr, "a slice is taken only when pages are queued");
  batch->building++;
  if (const std::optional<Slice> remainder = batch->TakeRemainder(stream)) return *remainder;
  const uint64_t first = batch->cursor;
  const uint64_t count = std::min(pages_max, batch->slice_pages);
  uint64_t end = first;
  for (uint64_t i = 0; i < count && end < page_count_; i++) end = batch->pages.Next(end + 1);
  if (stream != kAnyStream && end < page_count_) {
    const uint64_t boundary =
        std::max(end / kHugePagePages, first / kHugePagePages + 1) * kHugePagePages;
    end = batch->pages.Next(std::min(page_count_, boundary));
  }
  batch->cursor = end;
  return {batch, first, end, batch == resend_.get(), stream};
}

void PageBatches::Built(const Slice& slice, uint64_t page, uint64_t refusable, uint64_t last_seq) {
  Batch* batch = slice.batch;
  DWCP_CHECK(batch != nullptr && batch->building > 0, "a taken slice is built only once");
  DWCP_CHECK(page >= slice.first && page <= slice.end, "a chunk ends within its slice");
  batch->building--;
  refusable_pages_ += refusable;
  if (page < slice.end)
    batch->left.push_back({batch, page, slice.end, slice.is_resend, slice.stream});
  if (!batch->is_built()) return;
  if (!slice.is_resend) return FinishStaging(last_seq);
  resend_seq_ = last_seq;
  resend_.reset();
}

void PageBatches::Released(uint64_t pages, uint64_t refusable) {
  DWCP_CHECK(pages <= pending_pages_ && refusable <= refusable_pages_ - refusable_acked_,
             "a built chunk is released once");
  pending_pages_ -= pages;
  refusable_acked_ += refusable;
}

size_t PageBatches::TakeCompletedBatches(uint64_t cumulative) {
  // No batch is complete until every page that the receiver could not use (a refused page) has been
  // resent and acknowledged.
  if (refusals_received_ < refusals_reported_ || refused_ != nullptr) return 0;
  if (resend_ != nullptr || resend_seq_ > cumulative) return 0;
  size_t completed_batches = 0;
  for (; staged_ > 0 && batches_.front().last_seq <= cumulative; completed_batches++) {
    DWCP_CHECK(batches_.front().is_built(),
               "a batch completes only when all its pages are in chunks");
    batches_.pop_front();
    staged_--;
  }
  return completed_batches;
}

bool PageBatches::MaySendRefusable() const {
  return refusable_pages_ - refusable_acked_ + refusals_reported_ <=
         kRefusablePagesMax + refusals_received_;
}

void PageBatches::SetReportedRefusals(uint16_t refusals) {
  const auto newer = static_cast<uint16_t>(refusals - static_cast<uint16_t>(refusals_reported_));
  if (newer < 0x8000) refusals_reported_ += newer;
}

bool PageBatches::Refuse(uint32_t page) {
  if (page >= page_count_ || refusals_received_ == refusable_pages_) return false;
  refusals_received_++;
  if (refused_ == nullptr) refused_ = std::make_unique<PageSet>(page_count_);
  if (!refused_->Has(page)) pending_pages_++;
  refused_->Add(page);
  return true;
}

// Whether the next pages may be sent by zero-copy RDMA. A page that the receiver asked for again is
// sent from a copy, so that the guest cannot change it in flight. Zero-copy also waits for earlier
// batches to complete if they may contain the same page.
bool PageBatches::MayUseZeroCopy() {
  const Batch* next = Next();
  return next != nullptr && next == NextBeyond(0) && MaySendRefusable();
}

void PageBatches::BeginZeroCopy() {
  DWCP_CHECK(MayUseZeroCopy(), "zero-copy pages are not in flight in another chunk");
  zero_copy_chunks_++;
}

void PageBatches::EndZeroCopy() {
  DWCP_CHECK(zero_copy_chunks_ > 0, "a zero-copy chunk ends only once");
  zero_copy_chunks_--;
}

}  // namespace dwcp
