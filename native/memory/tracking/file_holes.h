// Finds the holes of a sparse file. Reading a hole through a shared mapping allocates it, so
// reading all of an idle guest's RAM would allocate all of it on both hosts.
#pragma once
#include <cstdint>

#include "memory/page_set.h"

namespace dwcp {

// Adds the holes of `fd`, whose `page_count` pages begin at `first_page` of `into`. Adds nothing on
// a file system that reports no holes, such as hugetlbfs. Throws std::system_error.
void AddHoles(int fd, uint64_t first_page, uint64_t page_count, PageSet* into);

}  // namespace dwcp
