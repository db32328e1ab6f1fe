// Tests BusyBytes on simulated machines, each with a different best size and with noisy rates that
// lag by one tick. Built with sanitizers by scripts/sanitize.mjs.
#include <cmath>
#include <cstdio>
#include <random>

#include "core/busy_bytes.h"
#include "core/check.h"
#include "core/staging_target.h"

namespace {

using dwcp::BusyBytes;

constexpr int kTicks = 2000;

// Runs the BusyBytes tuner on a simulated machine, and returns the fraction of ticks in which it
// chose the size `watched`. The machine is fastest at the size `best`, and loses 15 % of its rate
// for each doubling or halving from there.
double ShareAt(uint64_t watched, uint64_t best, double top_rate) {
  std::mt19937 random(1);
  std::uniform_real_distribution<double> noise(0.9, 1.1);
  BusyBytes busy;
  uint64_t effective = busy.bytes();
  int hits = 0;
  for (int tick = 0; tick < kTicks; tick++) {
    const double doublings = std::abs(std::log2(static_cast<double>(effective) / best));
    effective = busy.bytes();
    busy.Measure(top_rate * std::pow(0.85, doublings) * noise(random));
    hits += effective == watched;
  }
  return static_cast<double>(hits) / kTicks;
}

// The bytes in flight after one tick at `rate` bytes per microsecond, on a path without delay.
uint64_t InFlight(uint64_t threads, uint64_t rate) {
  dwcp::StagingTarget target(1 << 20);
  target.SetThreads(threads);
  target.Measure(20000, rate * 20000, 0);
  return target.bytes();
}

}  // namespace

int main() {
  int machines = 0;
  for (uint64_t best = BusyBytes::kMin; best <= BusyBytes::kMax; best *= 2, machines++) {
    DWCP_CHECK(ShareAt(best, best, 5000) > 0.8, "a fast link finds its best size");
    DWCP_CHECK(ShareAt(BusyBytes::kFirst, best, 100) == 1, "a slow link tries nothing");
  }
  DWCP_CHECK(InFlight(1, 5000) == BusyBytes::kFirst && InFlight(2, 5000) == BusyBytes::kFirst,
             "a small host keeps the measured size");
  DWCP_CHECK(InFlight(16, 5000) >= 32 << 20, "a fast link has two chunks for each thread");
  DWCP_CHECK(InFlight(16, 100) == BusyBytes::kFirst, "threads add no queue to a slow link");
  std::printf("busy_bytes_property: machines=%d\n", machines);
}
