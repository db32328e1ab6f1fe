// Simulates a sender with unlimited data behind the relay's brake (its read throttle).
//
// brake-trace ROUND_BYTES LINK_BYTES_PER_MS OFFERED_BYTES_PER_MS STOP_MS
//
// Prints the bytes read in each millisecond. The guest is paused at STOP_MS.
#include <cstdio>
#include <cstdlib>

#include "relay/brake.h"

int main(int count, char** words) {
  if (count != 5) return 2;
  constexpr long kTraceMs = 30'000;
  long left = atol(words[1]);
  const long link = atol(words[2]), offered = atol(words[3]), stop_ms = atol(words[4]);
  dwcp::relay::Brake brake;
  for (long ms = 0; ms < kTraceMs; ms++) {
    if (ms == stop_ms) brake.Release();
    brake.Advance(ms * 1000, link / 1000.0);
    const long taken = brake.blocks() ? 0 : brake.Take(offered);
    if (left > 0 && taken > 0) brake.FirstRoundHasLeft(left = std::max(0L, left - taken));
    printf("%ld\n", taken);
  }
}
