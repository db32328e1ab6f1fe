// Measures what a running guest's writes would cost on the wire, by hashing a fixed random sample
// of its pages again and again. A count of dirty pages cannot tell that: it shows neither how much
// of a page has changed, nor how often.
#pragma once
#include <array>
#include <chrono>
#include <deque>
#include <memory>
#include <vector>

#include "codec/delta.h"
#include "codec/payload_codec.h"
#include "memory/region.h"

namespace dwcp {

struct WriteSample {
  struct Window {
    std::chrono::microseconds length;
    double wire_bytes;  // less two standard errors, so the truth is rarely below it
  };
  // Each ends now, and reaches twice as many polls back as the one before.
  std::vector<Window> windows;
  // The share of the latest window's cost that is for pages which changed too much for a delta.
  double rewritten_share = 0;
};

class WriteSampler {
 public:
  explicit WriteSampler(std::shared_ptr<Region> ram);
  // The first poll has no windows. Throws std::system_error.
  WriteSample Poll();

 private:
  struct SampledPage {
    uint64_t number;
    GridHashes hashes{};
    // The poll that last found each one changed.
    std::array<uint32_t, kGridSide> row_polls{}, column_polls{};

    void Update(const GridHashes& now, uint32_t poll);
    ChangedCells ChangedAfter(uint32_t poll) const;
  };

  const std::shared_ptr<Region> ram_;
  const PageDigester hasher_ = PageDigester::Random();
  std::vector<SampledPage> pages_;  // shuffled, so that its beginning is a fair sample too
  uint32_t polls_ = 0;
  std::deque<std::chrono::steady_clock::time_point> poll_times_;  // the newest first
  Compressor compressor_;
};

}  // namespace dwcp
