// The digest of each page as it was last given to the destination QEMU. Verification uses these and
// not QEMU's memory, because loading device state writes to it (kvmclock's wall clock, for
// example).
#pragma once
#include <atomic>
#include <cstdint>
#include <vector>

#include "memory/page_digests.h"

namespace dwcp::qemu {

// Pages are numbered through all RAM blocks, in the order of the stream. One thread writes, and
// any thread may call CopyRam.
class FedPages {
 public:
  FedPages(PageDigester digester, uint64_t page_count)
      : digester_(std::move(digester)), digests_(page_count) {}

  uint64_t page_count() const { return digests_.size(); }
  void Note(uint64_t page, const uint8_t* bytes) { digests_.Set(page, digester_.Digest(bytes)); }
  void NoteZeros(uint64_t page) { digests_.Set(page, digester_.of_zeros()); }
  // Forgets all digests. Call it when the destination QEMU is replaced by a new one.
  void Clear() { digests_.Clear(); }
  // Call after the last page. `block_pages` is the size of each block; the sum fits page_count().
  void End(std::vector<uint64_t> block_pages);

  // Copies the digests of the guest's RAM, which is the only block of `ram_pages` pages. False
  // before End, and when there is no such block or more than one.
  bool CopyRam(uint64_t ram_pages, PageDigest* to) const;

 private:
  const PageDigester digester_;
  PageDigests digests_;
  std::vector<uint64_t> block_pages_;
  std::atomic<bool> ended_{false};
};

}  // namespace dwcp::qemu
