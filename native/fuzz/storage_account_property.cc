// Tests StorageAccount on simulated transfers, whose storage helps, hurts or does nothing. Built
// with sanitizers by scripts/sanitize.mjs.
#include <cstdio>
#include <initializer_list>
#include <random>

#include "core/check.h"
#include "core/storage_account.h"

namespace {

constexpr uint64_t kTickUs = 20000, kChunkBytes = 256 * 1024;
// The link alone needs this long.
constexpr double kPlainUs = 10e6;

struct Outcome {
  double slowdown;
  double storage_share;  // of the time
};

// While storage is in use, the link keeps `kept` of its `rate`, in bytes per microsecond, and
// references save `saved` times that rate.
Outcome Transfer(double rate, double kept, double saved) {
  std::mt19937 random(1);
  std::uniform_real_distribution<double> noise(0.8, 1.2);
  dwcp::StorageAccount account;
  double left = rate * kPlainUs, unacknowledged = 0, us = 0, storage_us = 0;
  for (; left > 0 && us < 10 * kPlainUs; us += kTickUs) {
    const bool uses = account.allows();
    const double bytes = rate * kTickUs * noise(random);
    const double sent = uses ? bytes * kept : bytes, spared = uses ? bytes * saved : 0;
    left -= sent + spared;
    for (unacknowledged += sent; unacknowledged >= kChunkBytes; unacknowledged -= kChunkBytes) {
      account.Acknowledged(kChunkBytes);
    }
    account.Saved(spared);
    account.Elapsed(kTickUs, uses);
    if (uses) storage_us += kTickUs;
  }
  return {us / kPlainUs, storage_us / us};
}

}  // namespace

int main() {
  int transfers = 0;
  for (const double rate : {12.0, 30.0, 120.0}) {
    for (const double kept : {0.0, 0.2, 0.5, 0.9}) {
      DWCP_CHECK(Transfer(rate, kept, 0).slowdown < 1.1, "useless storage costs under a tenth");
      DWCP_CHECK(Transfer(rate, kept, 3).slowdown < 0.4, "storage that pays stays in use");
      transfers += 2;
    }
    DWCP_CHECK(Transfer(rate, 1, 0).storage_share > 0.9, "harmless indexing goes on");
  }
  DWCP_CHECK(Transfer(0.25, 1, 0).storage_share > 0.5, "a chunk a second is no stall");
  DWCP_CHECK(Transfer(1200, 1, 3).storage_share == 0, "a fast link uses no storage");
  std::printf("storage_account_property: transfers=%d\n", transfers);
}
