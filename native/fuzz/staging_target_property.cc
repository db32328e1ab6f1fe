// Tests how many bytes a sender keeps in flight. Built with sanitizers by scripts/sanitize.mjs.
#include <cstdio>

#include "core/check.h"
#include "core/staging_target.h"

namespace {

constexpr uint64_t kMiB = 1 << 20;

// The target after one tick at `rate` bytes per microsecond.
dwcp::StagingTarget Measured(uint64_t threads, uint64_t rate, uint64_t rtt_us = 0) {
  dwcp::StagingTarget target(kMiB);
  target.SetThreads(threads);
  target.Measure(20000, rate * 20000, rtt_us);
  return target;
}

uint64_t InFlight(uint64_t threads, uint64_t rate, uint64_t rtt_us = 0) {
  return Measured(threads, rate, rtt_us).bytes();
}

}  // namespace

int main() {
  int hosts = 0;
  for (uint64_t threads = 1; threads <= 64; threads *= 2, hosts++) {
    DWCP_CHECK(InFlight(threads, 125) == 6 * kMiB, "threads add no queue to a slow link");
    DWCP_CHECK(InFlight(threads, 1500) >= 1500 * 8000, "a fast link outlasts two time slices");
    DWCP_CHECK(InFlight(threads, 5000) >= 2 * threads * kMiB, "each thread has two chunks");
    DWCP_CHECK(InFlight(threads, 125, 100000) >= 2 * 125 * 100000, "a long path is kept full");
    DWCP_CHECK(Measured(threads, 5000).BytesPerStream(2 * threads + 2) == 2 * kMiB,
               "a stream on a short path holds two chunks");
    DWCP_CHECK(Measured(threads, 125, 100000).BytesPerStream(128) >= 2 * 125 * 100000,
               "any one stream may fill a long path");
  }
  DWCP_CHECK(InFlight(2, 12500) <= 24 * kMiB, "a small host's buffers fit in a processor's cache");
  std::printf("staging_target_property: hosts=%d\n", hosts);
}
