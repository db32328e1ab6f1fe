// Lets VMs that migrate over one link share their pages. A page that has reached the destination
// with one VM travels as a reference for the next:
//
// the first VM's transfer (8 bytes), the page's number there (4), the start of its keyed hash (20)
//
// The source keeps the index, ArrivedPages. The destination reads the page from the first VM, which
// may have changed it since. So it checks the hash of its copy, and refuses a page that differs.
#pragma once
#include <array>
#include <atomic>
#include <deque>
#include <memory>
#include <optional>
#include <vector>

#include "cache/content_key.h"
#include "codec/content.h"
#include "memory/page_set.h"
#include "memory/page_table.h"
#include "memory/region.h"

namespace dwcp {

// Both hosts remember this many VMs, the latest ones.
constexpr uint32_t kArrivedVmsMax = 64;

// One thread at a time may change it, while any number call Name.
class ArrivedPages {
 public:
  explicit ArrivedPages(std::shared_ptr<const ContentKey> key);
  const ContentKey& key() const { return *key_; }

  // Gives the VM of this transfer a number, which may be that of the oldest VM.
  void AddVm(uint64_t transfer_id);
  std::optional<uint32_t> FindVm(uint64_t transfer_id) const;
  // Call it once the destination has acknowledged these pages. It took `copied` from other VMs.
  void Record(uint32_t vm, const std::vector<PageWithCrc>& pages, const PageSet& copied);
  // Makes a reference if another VM than `vm` has probably brought this page.
  bool Name(uint32_t vm, const uint8_t* bytes, PageCrc crc, ContentHash* name) const;

 private:
  struct alignas(8) Entry {
    uint32_t tag : 25;  // from the page's CRC; 0 marks a free entry
    uint32_t vm : 6;
    uint32_t is_common : 1;  // several VMs have had the page, so it is the last to be replaced
    uint32_t page;
  };
  static_assert(kArrivedVmsMax == 1 << 6);
  using Bucket = std::array<Entry, 8>;  // one cache line

  static Entry Load(const Entry& entry);
  static Entry* ChooseEntry(Bucket* bucket, uint32_t tag, uint32_t page);

  const std::shared_ptr<const ContentKey> key_;
  PageTable<Bucket> buckets_;
  std::array<std::atomic<uint64_t>, kArrivedVmsMax> transfer_ids_{};
  uint64_t added_vms_ = 0;
};

// The destination's side. Any number of threads may call Read, but not while Add runs.
class ArrivedVms final : public ContentSource {
 public:
  explicit ArrivedVms(std::shared_ptr<const ContentKey> key) : key_(std::move(key)) {}

  // `memory` should read the VM's process. A mapping would keep the RAM of a VM that has ended.
  void Add(uint64_t transfer_id, std::shared_ptr<Region> memory);
  bool Read(const ContentHash& name, uint8_t* out) override;

 private:
  struct Vm {
    uint64_t transfer_id;
    std::shared_ptr<Region> memory;
  };

  const std::shared_ptr<const ContentKey> key_;
  std::deque<Vm> vms_;  // the latest first
};

}  // namespace dwcp
