// A disk image that is in use by a migration. Two rules protect the guest's data: after one call
// fails, every later call fails, and nothing writes to the image once Close has returned.
#pragma once
#include <atomic>
#include <memory>
#include <mutex>
#include <shared_mutex>

#include "disk/image.h"
#include "memory/digest_runs.h"
#include "memory/page_digester.h"
#include "memory/page_hash.h"
#include "memory/page_kernels.h"
#include "memory/page_set.h"
#include "memory/page_table.h"

namespace dwcp::disk {

// A survey is a region with a keyed hash for each page of a disk. A page of zeros has a hash of
// zeros, so that the survey of a sparse disk is sparse.
constexpr uint64_t kHashesPerPage = kPageBytes / kPageHashBytes;

struct PageHashes {
  PageHasher hasher;
  std::shared_ptr<Region> hashes;
  PageSet filled;  // the pages of `hashes` that are not zeros
  uint8_t* HashOf(uint64_t page) const { return hashes->page(0) + page * kPageHashBytes; }
};

class OpenImage {
 public:
  OpenImage(std::unique_ptr<Image> image, PageDigester digester);
  // Returns a region through which a transfer writes its pages into the image.
  static std::shared_ptr<Region> RegionOf(std::shared_ptr<OpenImage> image);

  uint64_t page_count() const { return page_count_; }
  // Each of these returns 0 or an errno.
  int Read(uint64_t page, uint8_t* to);
  int Write(uint64_t first, uint64_t count, const uint8_t* bytes);
  // Reads the pages from `*next` on and records their digests. No page may be written meanwhile.
  // Holes are not read. After about 32 MiB of data it stops at a multiple of kHashesPerPage, and
  // leaves that in `*next`. If `page_hashes` is given, it gains a keyed hash of each page.
  int Scan(uint64_t* next, uint64_t end, PageHashes* page_hashes);
  int Flush();
  // See Image::Reopen. Null once the image is closed or has failed. Close does not wait for reads
  // through the result, and their errors do not fail this image.
  std::unique_ptr<Image> Reopen();
  // Waits for calls in progress, then closes the image.
  int Close(bool flushes);

  // The digests of pages when they were last scanned or written; any other page counts as zeros.
  // Ends early after a little more data than one Scan reads. Still valid after Close.
  DigestRuns Digests(uint64_t first, uint64_t end);
  void ForgetDigests();

 private:
  template <typename Work>
  int Attempt(Work work);
  template <typename Work>
  int Use(Work work);
  // Records the digests of pages that have these bytes.
  void Record(uint64_t first, uint64_t count, const uint8_t* bytes);

  std::shared_mutex mutex_;       // shared by all calls but Close
  std::unique_ptr<Image> image_;  // null once closed
  std::atomic<int> error_{0};
  const PageDigester digester_;
  const uint64_t page_count_;
  PageTable<PageDigest> digests_;
  std::mutex recorded_mutex_;
  PageSet recorded_;  // the pages that have an entry in `digests_`; all others are zeros
  // Where the data that a scan last read ends. Finding that may cost a walk through the whole file.
  std::atomic<uint64_t> end_of_data_{0};
};

}  // namespace dwcp::disk
