// XOR delta encoding of a page. A delta is a list of runs. Each run is a token (words to skip, run
// length) followed by the XOR of the old and new words. Applying a delta XORs them again.
#pragma once
#include <cstddef>
#include <cstdint>

#include "engine/frame.h"

namespace dwcp {

constexpr size_t kPageWords = 512;

// Bit i of the result: word i of the two pages differs.
struct WordSet {
  uint64_t bits[kPageWords / 64];
};
WordSet DifferentWords(const void* a, const void* b);
namespace scalar {
WordSet DifferentWords(const void* a, const void* b);
}

// Bytes written to `out`, at most kDeltaBytesMax, or -1 when the pages differ too much.
int EncodeDelta(const void* base, const void* page, uint8_t* out);
// Whether `delta` is well formed and stays inside a page.
bool CheckDelta(const uint8_t* delta, size_t bytes);
// Turns `page` from the base into the new version. Precondition: CheckDelta accepted `delta`.
void ApplyDelta(void* page, const uint8_t* delta, size_t bytes);

}  // namespace dwcp
