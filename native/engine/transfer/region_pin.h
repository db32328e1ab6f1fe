// An RDMA memory registration of a window of a region, behind an interface without verbs types.
#pragma once
#include <cstdint>
#include <memory>

#include "engine/frame.h"
#include "memory/region.h"

namespace dwcp {

class RegionPin {
 public:
  RegionPin(std::shared_ptr<Region> region, Window window)
      : region_(std::move(region)), window_(window) {}
  virtual ~RegionPin() = default;
  RegionPin(const RegionPin&) = delete;
  RegionPin& operator=(const RegionPin&) = delete;

  virtual uint32_t local_key() const = 0;
  virtual uint32_t remote_key() const = 0;
  // Deregisters the memory. After true, no device can access it. False means that this failed.
  virtual bool Revoke() = 0;
  const Region& region() const { return *region_; }
  Window window() const { return window_; }
  uint64_t bytes() const { return window_.page_count * kPageBytes; }

 private:
  std::shared_ptr<Region> region_;
  Window window_;
};

}  // namespace dwcp
