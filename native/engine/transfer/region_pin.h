// An RDMA memory registration of a region, behind an interface without verbs types.
#pragma once
#include <cstdint>
#include <memory>

#include "memory/region.h"

namespace dwcp {

class RegionPin {
 public:
  explicit RegionPin(std::shared_ptr<Region> region) : region_(std::move(region)) {}
  virtual ~RegionPin() = default;
  RegionPin(const RegionPin&) = delete;
  RegionPin& operator=(const RegionPin&) = delete;

  // The protection domain whose queue pairs may use these keys.
  virtual const void* domain() const = 0;
  virtual uint32_t local_key() const = 0;
  virtual uint32_t remote_key() const = 0;
  // Deregisters the memory. After true, no device can access it. False means that this failed.
  virtual bool Revoke() = 0;
  const Region& region() const { return *region_; }

 private:
  std::shared_ptr<Region> region_;
};

}  // namespace dwcp
