// Pages that were still on their way when RAM ended at the source, with their expected digests.
#pragma once
#include <cstddef>
#include <cstdint>
#include <vector>

#include "memory/page_digests.h"
#include "memory/region.h"
#include "qemu/pages/due_pages.h"

namespace dwcp::qemu {

class AwaitedPages {
 public:
  // As a kControlRamEnded names them; false when one is beyond `page_count`.
  bool Read(const uint8_t* bytes, size_t count, uint64_t page_count);
  // The pages are checked in staging, because the landing thread does not know of the wait.
  bool HaveLanded(const Region& staging);
  // Whether QEMU got the final version of every page. Other pages are added to `due` once they are
  // final. A landing may be noted later than it can be seen, and an older version of a page may
  // have looked like the last one and been followed by another.
  bool AreFed(const Region& staging, const PageDigests& fed, DuePages* due);

 private:
  struct Awaited {
    uint32_t page;
    PageDigest digest;
  };
  std::vector<Awaited> pages_;
  size_t landed_ = 0;  // so many of them, from the first one on
};

}  // namespace dwcp::qemu
