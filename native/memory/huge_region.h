// Shared regions in huge pages: from the host's pool (hugetlbfs), or transparent ones.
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

// As Region::Create, in transparent huge pages whatever `shmem_enabled` says, unless it is `deny`.
// The file is alone on a tmpfs that is attached to no directory, so the kernel frees both with the
// file's last user. Throws std::system_error, with EPERM for a process without CAP_SYS_ADMIN.
std::shared_ptr<Region> CreateTransparentRegion(const std::string& name, uint64_t size_bytes);

}  // namespace dwcp
