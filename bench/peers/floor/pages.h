// Where the floor's sender gets the VM's pages from, in all rounds.
#pragma once
#include <memory>

#include "floor.h"

namespace dwcp::floor {

// One huge page. Two threads that first touch the same one at the destination would both clear it.
constexpr size_t kBatchPages = 512;

// The pages that one thread sends in a row.
struct Batch {
  struct Page {
    uint32_t number;
    const uint8_t* bytes;
  };
  std::vector<Page> pages;
  // So many batches must have been written before this one, which may replace their pages.
  uint32_t after = 0;
  bool skips_zeros = false;
  uint8_t* const buffer = Buffer((kBatchPages + 1) * kPageBytes);
};

class Pages {
 public:
  virtual ~Pages() = default;
  // Waits for the driver's order to begin.
  virtual void Begin() = 0;
  // Fills an empty batch, or returns false after the last one. One thread calls it at a time.
  virtual bool Take(Batch* batch) = 0;
  // Called when every page is in the destination's RAM.
  virtual void End() {}
  // The source QEMU's RAM, if it is mapped here.
  virtual std::shared_ptr<Region> mapped() const { return nullptr; }
};

std::unique_ptr<Pages> SharedPages(const Plan& plan);
std::unique_ptr<Pages> StreamPages(const Plan& plan);

}  // namespace dwcp::floor
