#include "cache/arrived_pages.h"

#include <algorithm>
#include <cstring>

namespace dwcp {
namespace {

// They take 32 MiB, and index 16 GiB of distinct pages.
constexpr uint64_t kBuckets = 1 << 19;
constexpr size_t kPageAt = 8, kHashAt = 12;

// Both mix all 64 bits, because each half of a CRC covers half of the page, which may be all zeros.
uint32_t TagOf(PageCrc crc) { return static_cast<uint32_t>(crc * 0xc2b2ae3d27d4eb4fu >> 39) | 1; }
uint64_t BucketOf(PageCrc crc) { return (crc * 0x9e3779b97f4a7c15u >> 32) % kBuckets; }

ContentHash NameOf(const ContentKey& key, uint64_t transfer_id, uint32_t page,
                   const uint8_t* bytes) {
  ContentHash name;
  std::memcpy(name.data(), &transfer_id, sizeof transfer_id);
  std::memcpy(&name[kPageAt], &page, sizeof page);
  std::memcpy(&name[kHashAt], key.Hash(bytes).data(), name.size() - kHashAt);
  return name;
}

}  // namespace

ArrivedPages::ArrivedPages(std::shared_ptr<const ContentKey> key)
    : key_(std::move(key)), buckets_(kBuckets) {
  buckets_.UseHugePages();
}

void ArrivedPages::AddVm(uint64_t transfer_id) {
  if (!FindVm(transfer_id)) transfer_ids_[added_vms_++ % kArrivedVmsMax] = transfer_id;
}

std::optional<uint32_t> ArrivedPages::FindVm(uint64_t transfer_id) const {
  for (uint32_t vm = 0; vm < std::min<uint64_t>(added_vms_, kArrivedVmsMax); vm++) {
    if (transfer_ids_[vm] == transfer_id) return vm;
  }
  return std::nullopt;
}

ArrivedPages::Entry ArrivedPages::Load(const Entry& entry) {
  Entry copy;
  __atomic_load(&entry, &copy, __ATOMIC_RELAXED);
  return copy;
}

// The entry of an equal page, or a free one, or one to replace.
ArrivedPages::Entry* ArrivedPages::ChooseEntry(Bucket* bucket, uint32_t tag, uint32_t page) {
  Entry* replaced = &(*bucket)[page % bucket->size()];
  for (Entry& entry : *bucket) {
    if (entry.tag == 0 || entry.tag == tag) return &entry;
    if (replaced->is_common && !entry.is_common) replaced = &entry;
  }
  return replaced;
}

// A VM that has supplied a page keeps its entry, because the VM that got it may never arrive.
void ArrivedPages::Record(uint32_t vm, const std::vector<PageWithCrc>& pages,
                          const PageSet& copied) {
  for (const PageWithCrc& each : pages) __builtin_prefetch(&buckets_[BucketOf(each.crc)]);
  for (const auto [page, crc] : pages) {
    const uint32_t tag = TagOf(crc);
    Entry* old = ChooseEntry(&buckets_[BucketOf(crc)], tag, page);
    const bool is_common = old->tag == tag && (old->is_common || old->vm != vm);
    Entry entry = old->tag == tag && copied.Has(page) ? Entry{tag, old->vm, true, old->page}
                                                      : Entry{tag, vm, is_common, page};
    __atomic_store(old, &entry, __ATOMIC_RELAXED);
  }
}

bool ArrivedPages::Name(uint32_t vm, const uint8_t* bytes, PageCrc crc, ContentHash* name) const {
  for (const Entry& each : buckets_[BucketOf(crc)]) {
    const Entry entry = Load(each);
    if (entry.tag != TagOf(crc) || entry.vm == vm) continue;
    *name = NameOf(*key_, transfer_ids_[entry.vm], entry.page, bytes);
    return true;
  }
  return false;
}

void ArrivedVms::Add(uint64_t transfer_id, std::shared_ptr<Region> memory) {
  if (vms_.size() == kArrivedVmsMax) vms_.pop_back();
  vms_.push_front({transfer_id, std::move(memory)});
}

bool ArrivedVms::Read(const ContentHash& name, uint8_t* out) {
  uint64_t transfer_id;
  uint32_t page;
  std::memcpy(&transfer_id, name.data(), sizeof transfer_id);
  std::memcpy(&page, &name[kPageAt], sizeof page);
  const auto vm = std::find_if(vms_.begin(), vms_.end(),
                               [&](const Vm& each) { return each.transfer_id == transfer_id; });
  if (vm == vms_.end() || page >= vm->memory->page_count()) return false;
  vm->memory->Read(page, out);
  return NameOf(*key_, transfer_id, page, out) == name;
}

}  // namespace dwcp
