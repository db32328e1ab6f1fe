#include "codec/relative_pointers.h"

#include <cstring>

#include "memory/page_kernels.h"

namespace dwcp {
namespace {

constexpr uint32_t kWordBytes = 4, kWords = kPageBytes / kWordBytes;
constexpr PointerBase kScaled = 1;
constexpr uint32_t kScaledShift = 3;
// Half a page finds the same bases as all of it.
constexpr uint32_t kSampledWords = kWords / 2;
constexpr uint32_t kVotesMin = 4;
// Smaller words are numbers. Nothing is mapped that low.
constexpr uint32_t kPointerMin = 1 << 16;
// The range of pointers that count as near, and the rare values that stand for their distances.
constexpr uint32_t kSpan = 1 << 16;
constexpr uint32_t kDistances = 0xb7c10000;

uint32_t WordAt(const uint8_t* page, uint32_t index) {
  uint32_t word;
  std::memcpy(&word, page + index * kWordBytes, sizeof word);
  return word;
}

struct Guess {
  PointerBase base = kNoPointers;
  uint32_t votes = 0;
};

// Pointers that lead equally far from their own place become equal once the place is subtracted.
// A repeated constant never does, so the votes count exactly what the change would gain.
Guess GuessBase(const uint8_t* page, uint32_t shift) {
  struct {
    uint32_t target, votes;
  } candidates[256] = {};
  uint32_t best_target = 0, best_votes = 0;
  for (uint32_t i = 0; i < kSampledWords; i++) {
    const uint32_t word = WordAt(page, i), target = word - (i * kWordBytes >> shift);
    auto& candidate = candidates[target * 0x9e3779b1u >> 24];
    candidate = {target, (candidate.target == target) * candidate.votes + 1};
    if (candidate.votes <= best_votes || word < kPointerMin) continue;
    best_target = target;
    best_votes = candidate.votes;
  }
  // With the page's true address, the distances are the same in every page.
  const uint32_t page_units = kPageBytes >> shift;
  return {(best_target + page_units / 2) / page_units * page_units, best_votes};
}

}  // namespace

PointerBase FindPointerBase(const uint8_t* page) {
  const Guess plain = GuessBase(page, 0), scaled = GuessBase(page, kScaledShift);
  if (scaled.votes > plain.votes) {
    return scaled.votes >= kVotesMin ? scaled.base | kScaled : kNoPointers;
  }
  return plain.votes >= kVotesMin ? plain.base : kNoPointers;
}

// Swaps two ranges of values, so a word that looks like a distance needs no escape.
void ToggleRelativePointers(uint8_t* page, PointerBase base) {
  const bool may_ranges_overlap = base - kDistances + 2 * kSpan < 4 * kSpan;
  if (base == kNoPointers || may_ranges_overlap) return;
  const uint32_t shift = base & kScaled ? kScaledShift : 0;
  for (uint32_t i = 0; i < kWords; i++) {
    const uint32_t near = (base & ~kScaled) + (i * kWordBytes >> shift) - kSpan / 2;
    uint32_t word = WordAt(page, i);
    const uint32_t is_near = word - near < kSpan, is_distance = word - kDistances < kSpan;
    word += (is_near - is_distance) * (kDistances - near);
    std::memcpy(page + i * kWordBytes, &word, sizeof word);
  }
}

}  // namespace dwcp
