// A disk image that is in use by a migration. Two rules protect the guest's data: after one call
// fails, every later call fails, and nothing accesses the image once Close has returned.
#pragma once
#include <atomic>
#include <memory>
#include <shared_mutex>

#include "disk/image.h"
#include "memory/page_digester.h"
#include "memory/page_hash.h"
#include "memory/page_kernels.h"
#include "memory/page_set.h"
#include "memory/page_table.h"

namespace dwcp::disk {

// A survey is a region with a keyed hash for each page of a disk. A page of zeros has a hash of
// zeros, so that the survey of a sparse disk is sparse.
constexpr uint64_t kHashesPerPage = kPageBytes / kPageHashBytes;

struct Survey {
  PageHasher hasher;
  std::shared_ptr<Region> hashes;
  uint8_t* HashOf(uint64_t page) const { return hashes->page(0) + page * kPageHashBytes; }
};

class OpenImage {
 public:
  OpenImage(std::unique_ptr<Image> image, PageDigester digester);
  // Returns a region through which a transfer writes its pages into the image.
  static std::shared_ptr<Region> RegionOf(std::shared_ptr<OpenImage> image);

  uint64_t page_count() const { return digests_.size(); }
  // Each of these returns 0 or an errno.
  int Read(uint64_t page, uint8_t* to);
  int Write(uint64_t page, const uint8_t* bytes);
  // Reads pages and records their digests. No page may be written meanwhile. If `survey` is given,
  // also stores a keyed hash of each page in its table, and adds the table's changed pages to
  // `filled`.
  int Scan(uint64_t first, uint64_t end, Survey* survey, PageSet* filled);
  int Flush();
  // Waits for calls in progress, then closes the image.
  int Close(bool flushes);

  // The page's digest when it was last scanned or written, or the zero page's digest if it never
  // was. Still valid after Close.
  PageDigest Digest(uint64_t page) const { return digests_[page] ^ digester_.of_zeros(); }
  void ForgetDigests();

 private:
  template <typename Work>
  int Attempt(Work work);
  template <typename Work>
  int Use(Work work);

  std::shared_mutex mutex_;       // shared by all calls but Close
  std::unique_ptr<Image> image_;  // null once closed
  std::atomic<int> error_{0};
  const PageDigester digester_;
  PageTable<PageDigest> digests_;
};

}  // namespace dwcp::disk
