// Remembers the digest with which each page was last sent. The kernel reports a write to a huge
// page as dirtying all 512 of its small pages, and most of those have not changed.
#pragma once
#include <cstdint>

#include "memory/page_digests.h"

namespace dwcp {

// The digest of each page as it was last sent. No two threads may handle the same page at a time.
class SentPages {
 public:
  // Uses the transfer's digests, unless their key is public and they prove nothing.
  SentPages(uint64_t page_count, const PageDigester& digester)
      : digester_(digester.is_secret() ? digester : PageDigester::Random()),
        digests_(page_count, digester_) {}

  // True if the guest's page still has the content that was last sent. If the guest writes to it
  // during the call, either result is safe, because the next dirty page scan reports that write.
  bool IsUnchanged(uint64_t page, const uint8_t* live) const {
    return digests_[page] != kNeverWritten && digests_[page] == digester_.Digest(live);
  }
  // Records the digest of a sent page. `copy` is the page in the send buffer, which the guest
  // cannot change.
  void Record(uint64_t page, const uint8_t* copy) { digests_.Set(page, digester_.Digest(copy)); }
  // Records a zero-copy page. The receiver refuses it unless it arrives with this digest, which
  // must be the transfer's.
  void RecordDigest(uint64_t page, PageDigest digest) { digests_.Set(page, digest); }
  // Makes any later content count as changed: the page was sent as zeros, or the peer's differs.
  void Forget(uint64_t page) { digests_.Set(page, kNeverWritten); }

 private:
  const PageDigester digester_;
  PageDigests digests_;
};

}  // namespace dwcp
