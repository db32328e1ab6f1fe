#include "codec/page_history.h"

#include <algorithm>
#include <utility>

#include "core/check.h"
#include "core/reuse.h"

namespace dwcp {

PageHistory::PageHistory(uint64_t page_count, uint32_t hashed_pages_max, PageDigester digester)
    : digester_(std::move(digester)),
      entry_of_(page_count),
      entries_(std::min<uint64_t>(page_count, hashed_pages_max)),
      duplicates_(page_count) {
  DWCP_CHECK(digester_.is_secret(), "deltas and duplicate pages require a secret key");
  DWCP_CHECK(hashed_pages_max <= kHashedPagesMax, "the hashes of a transfer are bounded");
  entries_.UseHugePages();
}

uint32_t PageHistory::Allocate(bool was_sent) {
  // Where not every page can have an entry, half are kept for pages that turn out to change.
  const bool has_room_for_all = entries_.size() == entry_of_.size();
  const uint64_t limit = was_sent || has_room_for_all ? entries_.size() : entries_.size() / 2;
  for (uint32_t used = used_; used < limit;) {
    if (used_.compare_exchange_weak(used, used + 1)) return used + 1;
  }
  return kSent;
}

std::optional<ChangedCells> PageHistory::Advance(uint64_t page, uint64_t seq, uint64_t acked_seq,
                                                 const uint8_t* bytes) {
  std::lock_guard<std::mutex> lock(StripeOf(page));
  uint32_t& place = entry_of_[page];
  const bool is_new = place == kNever || place == kSent;
  if (is_new) place = Allocate(place == kSent);
  if (place == kSent) return std::nullopt;
  Entry& entry = entries_[place - 1];
  const uint64_t last_seq = is_new ? 0 : entry.seq;
  // Another thread has already put the page into a later chunk.
  if (last_seq >= seq) return std::nullopt;
  const GridHashes hashes = grid_hasher_.HashGrid(bytes);
  std::optional<ChangedCells> changed;
  if (last_seq != 0 && MayUseAsBase(last_seq, acked_seq)) {
    changed = ChangedCells::Between(entry.hashes, hashes);
    // The acknowledged version stays the base, so the next delta need not wait for this chunk.
    if (changed->empty()) return changed;
  }
  entry = {hashes, seq >> 32 ? 0 : static_cast<uint32_t>(seq)};
  return changed;
}

void PageHistory::Forget(uint64_t page) {
  duplicates_.Forget(page);
  std::lock_guard<std::mutex> lock(StripeOf(page));
  const uint32_t place = entry_of_[page];
  if (place != kNever && place != kSent) entries_[place - 1].seq = 0;
}

}  // namespace dwcp
