// The sender's side of references to VMs that have arrived, and to disks that both hosts can read.
// Storage and the link work side by side: a page that is not indexed yet, or that storage has no
// time for, is sent in full. Every method requires the engine's lock, unless it says otherwise.
#pragma once
#include <algorithm>
#include <memory>
#include <vector>

#include "cache/arrived_pages.h"
#include "codec/page_encoder.h"
#include "codec/storage.h"
#include "core/refusal_log.h"
#include "core/storage_account.h"
#include "core/storage_pace.h"
#include "engine/transfer/staging.h"
#include "memory/page_set.h"
#include "memory/parallel.h"

namespace dwcp {

// A transfer's place among the VMs that share their pages.
struct SharingVm {
  std::shared_ptr<ArrivedPages> arrived;  // null if it shares none
  uint32_t number = 0;
};

// The filter for one chunk. It tries the cheapest for the peer first: the link's own filter, other
// VMs, and then the disks. Used without the engine's lock.
class ChunkReferences final : public ContentFilter {
 public:
  // `first` may be null.
  explicit ChunkReferences(std::shared_ptr<ContentFilter> first, SharingVm vm = {},
                           StorageIndexes indexes = {})
      : first_(std::move(first)), vm_(std::move(vm)), indexes_(std::move(indexes)) {}
  // Names the page that the encoder gets next.
  void At(uint64_t page) { page_ = static_cast<uint32_t>(page); }
  bool Holds(const uint8_t* bytes, PageCrc crc, ContentHash* hash) override;
  void Refused() override {}
  bool shares_pages() const { return vm_.arrived != nullptr; }
  // The pages that refer to other VMs, and those that refer to disks.
  const std::vector<uint32_t>& shared_pages() const { return shared_pages_; }
  const std::vector<uint32_t>& stored_pages() const { return stored_pages_; }

 private:
  const std::shared_ptr<ContentFilter> first_;
  const SharingVm vm_;
  const StorageIndexes indexes_;
  uint32_t page_ = 0;
  std::vector<uint32_t> shared_pages_, stored_pages_;
};

class SentReferences {
 public:
  SentReferences(SharingVm vm, StorageIndexes indexes, uint64_t page_count)
      : vm_(std::move(vm)),
        indexes_(std::move(indexes)),
        queued_(page_count),
        referenced_(page_count),
        shared_(page_count) {}
  ~SentReferences() { End(); }

  struct SenderState {
    bool has_pages;          // some are unacknowledged
    bool is_encoded;         // the link encodes them
    bool are_encoders_late;  // they are at work, and little of their output is unacknowledged
    uint64_t last_seq, acked_seq;
    uint64_t link_bytes_per_sec;  // 0 if unknown
  };
  void Tick(uint64_t now_us, const SenderState& sender);
  // References end with the first round, when a page is queued again: pages that were written since
  // are rarely in the index, and must not wait for storage.
  void Queued(const PageSet& pages);
  // Whether storage has as many references to read as it may have.
  bool is_full() const { return is_allowed_ && waiting_pages_ >= window_pages_; }
  // The filter for the next chunk. It has only `first` if the chunk must make no references.
  ChunkReferences NextFilter(std::shared_ptr<ContentFilter> first) const;
  void Built(const ChunkReferences& chunk, const EncodedPages& built, Buffer* buffer);
  void Released(const Buffer& buffer);
  // Returns false if the page was not sent as such a reference.
  bool Refused(uint32_t page);

  // The size of the chunks that may be waiting for storage instead of using the link.
  uint64_t waiting_bytes() const { return waiting_bytes_; }
  uint64_t indexed_bytes() const { return Sum(&StorageIndex::read_bytes); }
  uint64_t referenced_bytes() const { return accepted_pages_ * kPageBytes; }
  uint64_t shared_bytes() const { return shared_pages_ * kPageBytes; }

 private:
  // The upper bound leaves room below the limit at which the sender would stop altogether.
  static constexpr uint64_t kWindowPagesMin = 512, kWindowPagesMax = kRefusablePagesMax * 3 / 4;
  StorageAccount::Activity ActivitySinceTick(const SenderState& sender);
  bool is_indexing() const;
  void GiveUpSlowStorage(uint64_t elapsed_us, uint64_t link_bytes_per_sec);
  uint64_t Sum(uint64_t (StorageIndex::*counter)() const) const;
  // Makes no more references, and frees the indexes.
  void End();
  // What a page takes on the wire if it is sent in full.
  double WholeBytes() const;

  const SharingVm vm_;
  const StorageIndexes indexes_;
  // The cores that indexing and the encoders are assumed to share. It counts only on a busy host,
  // whose other cores belong to the VMs.
  const uint64_t cores_ = std::min<uint64_t>(2, UsableCores());
  StorageAccount account_;
  StoragePace pace_;
  PageSet queued_, referenced_, shared_;
  uint64_t shared_pages_ = 0;
  uint64_t ticked_us_ = 0, index_cpu_us_ = 0, index_data_bytes_ = 0;
  uint64_t acked_seq_ = 0;              // at the last tick
  uint64_t last_seq_with_storage_ = 0;  // the newest chunk when storage was last in use
  // How many references may wait. Refusals shrink it to what the storage reads before the timeout.
  uint64_t window_pages_ = kWindowPagesMax;
  uint64_t waiting_pages_ = 0, waiting_bytes_ = 0, accepted_pages_ = 0;
  uint64_t whole_pages_ = 0, whole_bytes_ = 0;
  bool is_allowed_ = false;
  bool has_referenced_ = false, has_refusal_ = false;  // since the last tick
  bool has_ended_ = false;
};

}  // namespace dwcp
