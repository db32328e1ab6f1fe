#include "codec/baselines.h"

#include <algorithm>
#include <cstring>

#include "codec/delta.h"
#include "core/check.h"
#include "core/reuse.h"

namespace dwcp {

Baselines::Baselines(uint64_t page_count, uint64_t bytes_max, PageDigester digester)
    : digester_(std::move(digester)),
      slots_per_stripe_(
          static_cast<uint32_t>(std::min(page_count, bytes_max / kPageBytes) / kStripes)),
      slot_of_(page_count),
      slots_(size_t{slots_per_stripe_} * kStripes),
      duplicates_(page_count) {
  DWCP_CHECK(digester_.is_secret(), "deltas and duplicate pages require a secret key");
  for (size_t i = 0; i < kStripes; i++) {
    stripes_[i].first = static_cast<uint32_t>(i) * slots_per_stripe_;
  }
  arena_ = Region::Scratch(std::max<size_t>(1, slots_.size()) * kPageBytes);
}

uint32_t Baselines::Claim(Stripe& stripe, bool sent_before) {
  const auto none = static_cast<uint32_t>(slots_.size());
  if (slots_per_stripe_ == 0) return none;
  if (stripe.filled < slots_per_stripe_) {
    return stripe.first + stripe.filled++;
  }
  if (!stripe.free.empty()) {
    const uint32_t slot = stripe.free.back();
    stripe.free.pop_back();
    return slot;
  }
  if (!sent_before) return none;
  // The table is full, so evict an entry with the clock (second-chance) algorithm. An entry whose
  // page changed since the last sweep is skipped once, because it will probably yield more deltas.
  for (uint32_t i = 0; i < kProbesMax; i++) {
    const uint32_t slot = stripe.first + stripe.hand++ % slots_per_stripe_;
    if (slots_[slot].used && slots_[slot].changed) {
      slots_[slot].changed = false;
      continue;
    }
    if (slots_[slot].used) slot_of_[slots_[slot].page] = kSent;
    return slot;
  }
  return none;
}

int Baselines::Advance(uint64_t page, uint64_t seq, uint64_t acked_seq, const uint8_t* bytes,
                       PageDigest digest, uint8_t* out, PageDigest* base, bool has_time) {
  Stripe& stripe = StripeOf(page);
  std::lock_guard<std::mutex> lock(stripe.mutex);
  uint32_t& place = slot_of_[page];
  int length = -1;
  uint32_t slot;
  const bool known = place != kNever && place != kSent;
  if (known) {
    slot = place - 1;
    if (slots_[slot].seq >= seq) return -1;
    *base = slots_[slot].digest;
    if (MayUseAsBase(slots_[slot].seq, acked_seq)) length = EncodeDelta(Sent(slot), bytes, out);
    // The page equals the version that the peer has acknowledged. Keep that version as the base for
    // later deltas.
    if (length == 0) return 0;
  } else {
    const bool is_worth_keeping =
        place == kSent || has_time || stripe.filled < kAlwaysKept / kStripes;
    slot = is_worth_keeping ? Claim(stripe, place == kSent) : static_cast<uint32_t>(slots_.size());
    if (slot == slots_.size()) {
      place = kSent;
      return -1;
    }
  }
  place = slot + 1;
  Slot& sent = slots_[slot];
  sent.seq = seq;
  sent.digest = digest;
  sent.page = static_cast<uint32_t>(page);
  sent.used = true;
  sent.changed = known;
  Copy(slot, bytes);
  return length;
}

void Baselines::Copy(uint32_t slot, const uint8_t* bytes) {
  uint32_t& place = slots_[slot].place;
  if (place == kNoSlot) place = used_.fetch_add(1, std::memory_order_relaxed);
  std::memcpy(arena_->page(place), bytes, kPageBytes);
}

void Baselines::Forget(uint64_t page) {
  duplicates_.Forget(page);
  Stripe& stripe = StripeOf(page);
  std::lock_guard<std::mutex> lock(stripe.mutex);
  uint32_t& place = slot_of_[page];
  // Unused RAM gets no entry.
  if (place == kNever) return;
  if (place != kSent) {
    slots_[place - 1].used = false;
    stripe.free.push_back(place - 1);
  }
  place = kSent;
}

}  // namespace dwcp
