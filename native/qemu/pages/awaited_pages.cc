#include "qemu/pages/awaited_pages.h"

#include "qemu/token_reader.h"

namespace dwcp::qemu {

bool AwaitedPages::Read(const uint8_t* bytes, size_t count, uint64_t page_count) {
  FieldReader in(bytes, count);
  while (in.used() < count) {
    const uint32_t page = in.Be32();
    const PageDigest digest = in.Be64();
    if (!in.complete() || page >= page_count) return false;
    pages_.push_back({page, digest});
  }
  return true;
}

bool AwaitedPages::HaveLanded(const Region& staging) {
  for (; landed_ < pages_.size(); landed_++) {
    const Awaited& next = pages_[landed_];
    if (DigestPage(staging.page(next.page)) != next.digest) return false;
  }
  return true;
}

bool AwaitedPages::AreFed(const Region& staging, const PageDigests& fed, DuePages* due) {
  bool all = true;
  for (const Awaited& each : pages_) {
    if (fed[each.page] == each.digest) continue;
    all = false;
    if (DigestPage(staging.page(each.page)) == each.digest) due->Add(each.page);
  }
  return all;
}

}  // namespace dwcp::qemu
