// Regions backed by the host's pool of huge pages (hugetlbfs).
#pragma once
#include <cstdint>
#include <memory>
#include <string>

#include "memory/region.h"

namespace dwcp {

// As Region::Create, in pages of `huge_page_bytes`, a power of two. All pages are reserved at once.
// Throws std::system_error with ENOMEM if the pool has too few.
std::shared_ptr<Region> CreateHugeRegion(const std::string& name, uint64_t size_bytes,
                                         uint64_t huge_page_bytes);

}  // namespace dwcp
