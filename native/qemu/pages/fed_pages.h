// The digest of each page of the guest's memory, as an unchanged stream last gave it to the
// destination QEMU. Verification uses these and not QEMU's memory, because loading device state
// writes to it (kvmclock's wall clock, for example).
#pragma once
#include <atomic>
#include <cstdint>

#include "memory/page_digests.h"

namespace dwcp::qemu {

// One thread writes. Any thread may read the digests once they are complete.
class FedPages {
 public:
  FedPages(PageDigester digester, uint64_t page_count)
      : digester_(std::move(digester)), digests_(page_count, digester_) {}

  uint64_t page_count() const { return digests_.size(); }
  void Record(uint64_t page, const uint8_t* bytes) { digests_.Set(page, digester_.Digest(bytes)); }
  void RecordZeros(uint64_t page) { digests_.Set(page, digester_.zero_page_digest()); }
  // Call after the last page.
  void End() { ended_ = true; }
  // Null before End.
  const PageDigests* digests() const { return ended_ ? &digests_ : nullptr; }

 private:
  const PageDigester digester_;
  PageDigests digests_;
  std::atomic<bool> ended_{false};
};

}  // namespace dwcp::qemu
