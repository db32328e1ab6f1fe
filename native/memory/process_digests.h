// Computes digests of another process's private memory, which cannot be mapped through a file.
#pragma once
#include <sys/types.h>

#include <cstdint>
#include <vector>

#include "memory/page_digester.h"

namespace dwcp {

// Requires the right to trace `pid`. The process may be frozen. Throws std::system_error.
std::vector<PageDigest> DigestProcessPages(const PageDigester& digester, pid_t pid,
                                           uint64_t address, size_t page_count);

}  // namespace dwcp
