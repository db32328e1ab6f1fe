// Tests StorageAccount and StoragePace on simulated transfers, whose storage helps, hurts or does
// nothing. Built with sanitizers by scripts/sanitize.mjs.
#include <cstdio>
#include <initializer_list>
#include <random>

#include "core/check.h"
#include "core/storage_account.h"
#include "core/storage_pace.h"

namespace {

using Activity = dwcp::StorageAccount::Activity;

constexpr uint64_t kTickUs = 20000, kChunkBytes = 256 * 1024;
// The link alone needs this long.
constexpr double kPlainUs = 10e6;

struct Outcome {
  double slowdown;
  double storage_share;  // of the time
};

// How a transfer goes while it uses storage, and while it does not.
struct Conditions {
  double rate;       // of the link, in bytes per microsecond
  double kept;       // the share of its pace that the transfer keeps beside storage
  double saved = 0;  // what references save, as a share of `rate`
  // The share of `rate` that the encoders supply, once the link has been measured.
  double supplied = 1;
  double indexing = 0;  // the share of the processors that it takes
};

int transfers = 0;

Outcome Transfer(const Conditions& given) {
  ++transfers;
  std::mt19937 random(1);
  std::uniform_real_distribution<double> noise(0.8, 1.2);
  dwcp::StorageAccount account;
  double left = given.rate * given.supplied * kPlainUs, unacknowledged = 0, us = 0, storage_us = 0;
  for (; left > 0 && us < 10 * kPlainUs; us += kTickUs) {
    const bool uses = account.allows();
    const bool are_encoders_late = given.supplied < 1 && (uses || storage_us > 0);
    const double bytes = given.rate * kTickUs * noise(random);
    const double sent = bytes * (are_encoders_late ? given.supplied : 1) * (uses ? given.kept : 1);
    const double spared = uses ? bytes * given.saved : 0;
    left -= sent + spared;
    for (unacknowledged += sent; unacknowledged >= kChunkBytes; unacknowledged -= kChunkBytes) {
      account.Acknowledged(kChunkBytes);
    }
    account.Saved(spared);
    if (uses) account.Indexed(static_cast<uint64_t>(given.indexing * kTickUs));
    account.Elapsed(kTickUs, !uses               ? Activity::kLinkAlone
                             : are_encoders_late ? Activity::kWithStorageButEncodersLate
                                                 : Activity::kWithStorage);
    if (uses) storage_us += kTickUs;
  }
  return {us / kPlainUs, storage_us / us};
}

void CheckBusyHost(double rate) {
  DWCP_CHECK(Transfer({rate, 0.96, 0, 0.4, 0.04}).storage_share > 0.9,
             "storage is not blamed for late encoders");
  for (const double indexing : {0.2, 0.5, 0.8}) {
    DWCP_CHECK(Transfer({rate, 1 - indexing, 0, 0.4, indexing}).slowdown < 1.1,
               "useless indexing on a busy host costs under a tenth");
  }
}

// `speed` gives the storage's rate at each tick of two seconds, as a multiple of the link's.
template <typename Speed>
bool IsGivenUp(uint64_t known_link_rate, Speed speed) {
  constexpr double kLinkBytesPerTick = 125.0 * kTickUs;
  dwcp::StoragePace pace;
  for (int tick = 0; tick < 100 && !pace.is_too_slow(); tick++) {
    pace.Read(static_cast<uint64_t>(speed(tick) * kLinkBytesPerTick), kTickUs, known_link_rate);
  }
  return pace.is_too_slow();
}

void CheckPace() {
  constexpr uint64_t kRate = 125'000'000;
  DWCP_CHECK(IsGivenUp(kRate, [](int tick) { return tick % 2 * 2.0; }),
             "storage across the link is given up, although its reads end in bursts");
  DWCP_CHECK(!IsGivenUp(kRate, [](int tick) { return tick < 20 ? 3 : 0.1; }),
             "fast storage stays in use when its readers wait for a processor");
  DWCP_CHECK(!IsGivenUp(kRate, [](int tick) { return tick < 70 ? 0.0 : 3; }),
             "fast storage may take long to open");
  DWCP_CHECK(!IsGivenUp(0, [](int) { return 0.5; }), "an unknown link proves nothing");
}

}  // namespace

int main() {
  CheckPace();
  for (const double rate : {12.0, 30.0, 120.0, 1200.0}) {
    for (const double kept : {0.0, 0.2, 0.5, 0.9}) {
      DWCP_CHECK(Transfer({rate, kept}).slowdown < 1.1, "useless storage costs under a tenth");
      DWCP_CHECK(Transfer({rate, kept, 3}).slowdown < 0.4, "storage that pays stays in use");
    }
    DWCP_CHECK(Transfer({rate, 1}).storage_share > 0.9, "harmless indexing goes on");
    CheckBusyHost(rate);
  }
  DWCP_CHECK(Transfer({0.25, 1}).storage_share > 0.5, "a chunk a second is no stall");
  std::printf("storage_account_property: transfers=%d\n", transfers);
}
