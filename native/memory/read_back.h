// Reads received pages back from the VM's memory, and compares them with the digests that were
// recorded as they were written.
#pragma once
#include <cstdint>
#include <functional>
#include <vector>

#include "memory/page_digests.h"
#include "memory/page_set.h"
#include "memory/region.h"

namespace dwcp {

struct PageRun {
  uint64_t first;
  uint64_t count;
};
// Visits the pages of `runs`. With `skips_holes` it leaves out those that the kernel knows to be
// zeros, because reading would allocate them. Throws std::system_error.
using PageReader = std::function<void(const std::vector<PageRun>& runs, bool skips_holes,
                                      const PageVisitor& visit)>;

// `region` must be mapped.
PageReader ReaderOf(std::shared_ptr<Region> region);

// Returns those of `pages` whose content does not have its recorded digest. A page without a digest
// is not read. Pages may arrive meanwhile, and then be returned although they are intact.
PageSet FindChangedPages(const PageReader& read, const PageDigests& recorded,
                         const PageDigester& digester, const PageSet& pages);

}  // namespace dwcp
