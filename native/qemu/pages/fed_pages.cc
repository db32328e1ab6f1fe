#include "qemu/pages/fed_pages.h"

#include <algorithm>
#include <numeric>

namespace dwcp::qemu {

void FedPages::End(std::vector<uint64_t> block_pages) {
  block_pages_ = std::move(block_pages);
  ended_ = true;
}

bool FedPages::CopyRam(uint64_t ram_pages, PageDigest* to) const {
  if (!ended_ || std::count(block_pages_.begin(), block_pages_.end(), ram_pages) != 1) return false;
  const auto ram = std::find(block_pages_.begin(), block_pages_.end(), ram_pages);
  digests_.Copy(std::accumulate(block_pages_.begin(), ram, uint64_t{0}), ram_pages, to);
  return true;
}

}  // namespace dwcp::qemu
