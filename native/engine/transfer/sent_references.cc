#include "engine/transfer/sent_references.h"

#include <algorithm>
#include <utility>

namespace dwcp {
namespace {

// Ticks stop while the link is down, and that time is not the storage's fault.
constexpr uint64_t kTickUsMax = 200000;

}  // namespace

bool ChunkReferences::Holds(const uint8_t* bytes, PageCrc crc, ContentHash* hash) {
  if (first_ != nullptr && first_->Holds(bytes, crc, hash)) return true;
  if (shares_pages() && vm_.arrived->Name(vm_.number, bytes, crc, hash)) {
    shared_pages_.push_back(page_);
    return true;
  }
  const auto names = [&](const auto& index) { return index->Name(bytes, crc, hash); };
  if (std::none_of(indexes_.begin(), indexes_.end(), names)) return false;
  stored_pages_.push_back(page_);
  return true;
}

ChunkReferences SentReferences::NextFilter(std::shared_ptr<ContentFilter> first) const {
  if (has_ended_) return ChunkReferences(std::move(first));
  const bool uses_storage = is_allowed_ && !is_full();
  return ChunkReferences(std::move(first), vm_, uses_storage ? indexes_ : StorageIndexes{});
}

void SentReferences::Tick(uint64_t now_us, const SenderState& sender) {
  const uint64_t before_us = std::exchange(ticked_us_, now_us);
  if (has_ended_ || before_us == 0) return;
  if (sender.has_pages) {
    const uint64_t cpu_before_us = std::exchange(index_cpu_us_, Sum(&StorageIndex::cpu_us));
    account_.Indexed((index_cpu_us_ - cpu_before_us) / cores_);
    const uint64_t elapsed_us = std::min(kTickUsMax, now_us - before_us);
    account_.Elapsed(elapsed_us, ActivitySinceTick(sender));
    if (is_indexing()) GiveUpSlowStorage(elapsed_us, sender.link_bytes_per_sec);
    has_referenced_ = has_refusal_ = false;
  }
  is_allowed_ = sender.is_encoded && account_.allows();
  for (const auto& index : indexes_) {
    if (is_allowed_) index->SetPageUs(WholeBytes() / account_.wire_bytes_per_us());
    index->SetReading(is_allowed_ && sender.has_pages);
  }
}

bool SentReferences::is_indexing() const {
  const auto is_complete = [](const auto& index) { return index->is_complete(); };
  return is_allowed_ && !std::all_of(indexes_.begin(), indexes_.end(), is_complete);
}

void SentReferences::GiveUpSlowStorage(uint64_t elapsed_us, uint64_t link_bytes_per_sec) {
  const uint64_t bytes_before = std::exchange(index_data_bytes_, Sum(&StorageIndex::data_bytes));
  pace_.Read(index_data_bytes_ - bytes_before, elapsed_us, link_bytes_per_sec);
  if (!pace_.is_too_slow()) return;
  // A copied disk has its whole index from the start, and the destination reads it locally.
  for (const auto& index : indexes_) {
    if (!index->is_complete()) index->Close();
  }
}

uint64_t SentReferences::Sum(uint64_t (StorageIndex::*counter)() const) const {
  uint64_t sum = 0;
  for (const auto& index : indexes_) sum += (*index.*counter)();
  return sum;
}

StorageAccount::Activity SentReferences::ActivitySinceTick(const SenderState& sender) {
  using Activity = StorageAccount::Activity;
  const bool used_storage = is_indexing() || has_referenced_ || has_refusal_ || waiting_pages_ > 0;
  if (used_storage) last_seq_with_storage_ = sender.last_seq;
  // Acknowledgements can lag by a second, and then come at once. If such a burst counted for the
  // link alone, the link would look faster and storage costlier, and references would stay off.
  const bool is_draining = std::exchange(acked_seq_, sender.acked_seq) < last_seq_with_storage_;
  if (!used_storage && !is_draining) return Activity::kLinkAlone;
  // Storage is why the encoders are late if they build a page twice, or only one chunk at a time.
  const bool is_blameless = sender.are_encoders_late && !has_refusal_ && !is_full();
  return is_blameless ? Activity::kWithStorageButEncodersLate : Activity::kWithStorage;
}

void SentReferences::Queued(const PageSet& pages) {
  if (has_ended_) return;
  pages.ForEachRun(0, pages.page_count(), [this](uint64_t first, uint64_t count) {
    if (queued_.NextIn(first, first + count) < first + count) End();
    queued_.AddRange(first, count);
  });
}

void SentReferences::End() {
  if (std::exchange(has_ended_, true)) return;
  is_allowed_ = false;
  for (const auto& index : indexes_) index->Close();
}

void SentReferences::Built(const ChunkReferences& chunk, const EncodedPages& built,
                           Buffer* buffer) {
  const uint32_t name_bytes = std::min(built.encoded_bytes, built.known * uint32_t{kKnownBytes});
  if (built.whole > 0) {
    whole_pages_ += built.whole;
    whole_bytes_ += built.encoded_bytes - name_bytes;
  }
  for (const uint32_t page : chunk.shared_pages()) shared_.Add(page);
  shared_pages_ += chunk.shared_pages().size();
  if (chunk.stored_pages().empty()) return;
  for (const uint32_t page : chunk.stored_pages()) referenced_.Add(page);
  buffer->stored_pages = static_cast<uint32_t>(chunk.stored_pages().size());
  waiting_pages_ += buffer->stored_pages;
  waiting_bytes_ += buffer->payload_bytes;
  accepted_pages_ += buffer->stored_pages;
  has_referenced_ = true;
}

void SentReferences::Released(const Buffer& buffer) {
  if (vm_.arrived != nullptr) vm_.arrived->Record(vm_.number, buffer.offered_pages, shared_);
  account_.Acknowledged(buffer.wire_bytes());
  if (buffer.stored_pages == 0) return;
  has_referenced_ = true;
  waiting_pages_ -= buffer.stored_pages;
  waiting_bytes_ -= buffer.payload_bytes;
  window_pages_ = std::min(kWindowPagesMax, window_pages_ + 1 + buffer.stored_pages / 16);
  account_.Saved(buffer.stored_pages * (WholeBytes() - kKnownBytes));
}

bool SentReferences::Refused(uint32_t page) {
  if (shared_.Has(page)) {
    shared_.Remove(page);
    shared_pages_--;
    return true;
  }
  if (!referenced_.Has(page)) return false;
  referenced_.Remove(page);
  accepted_pages_--;
  has_refusal_ = true;
  window_pages_ = std::max(kWindowPagesMin, window_pages_ - 1);
  account_.Saved(-WholeBytes());
  return true;
}

double SentReferences::WholeBytes() const {
  if (whole_pages_ == 0) return kPageBytes;
  return static_cast<double>(whole_bytes_) / static_cast<double>(whole_pages_);
}

}  // namespace dwcp
