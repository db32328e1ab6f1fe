#include "disk/disk_contents.h"

#include <algorithm>
#include <cstring>
#include <optional>

namespace dwcp::disk {
namespace {

// The most entries in the hash table of disk pages. They take 128 MiB, and index about 50 GiB of
// distinct pages.
constexpr uint64_t kSlotsMax = 1 << 24;
constexpr uint64_t kProbes = 8;
constexpr size_t kPageAt = 8, kHashAt = 16;
static_assert(kHashAt + kPageHashBytes == kKnownBytes);

// Derive a hash table entry's tag and position from a page's CRC. Both mix all 64 bits, because
// each 32-bit half covers half of the page, and many pages are half zeros.
uint32_t TagOf(PageCrc crc) { return static_cast<uint32_t>(crc * 0xc2b2ae3d27d4eb4fu >> 32) | 1; }
uint64_t PlaceOf(PageCrc crc) { return crc * 0x9e3779b97f4a7c15u >> 32; }

// Setting a key up costs more than hashing a page, so each thread keeps its last hasher.
PageHasher& HasherFor(const DiskSecret& secret) {
  thread_local DiskSecret last;
  thread_local std::optional<PageHasher> hasher;
  if (!hasher || last != secret) hasher.emplace(secret.data());
  last = secret;
  return *hasher;
}

}  // namespace

DiskContents::DiskContents(const DiskSecret& secret, uint64_t page_count)
    : secret_(secret), slots_(std::min(kSlotsMax, 2 * page_count)) {
  slots_.UseHugePages();
}

uint64_t DiskContents::Find(PageCrc crc) const {
  for (uint64_t probe = 0; probe < std::min(kProbes, slots_.size()); probe++) {
    const uint64_t at = (PlaceOf(crc) + probe) % slots_.size();
    const uint32_t tag = Load(at).tag;
    if (tag == 0 || tag == TagOf(crc)) return at;
  }
  return slots_.size();
}

DiskContents::Slot DiskContents::Load(uint64_t at) const {
  Slot slot;
  __atomic_load(&slots_[at], &slot, __ATOMIC_RELAXED);
  return slot;
}

void DiskContents::Record(uint64_t page, PageCrc crc) {
  const uint64_t at = Find(crc);
  Slot slot{TagOf(crc), static_cast<uint32_t>(page)};
  if (at < slots_.size()) __atomic_store(&slots_[at], &slot, __ATOMIC_RELAXED);
}

bool DiskContents::Name(const uint8_t* bytes, PageCrc crc, ContentHash* name) const {
  const uint64_t at = Find(crc);
  if (at == slots_.size()) return false;
  const Slot slot = Load(at);
  if (slot.tag != TagOf(crc)) return false;
  *name = NameOf(slot.page, bytes);
  return true;
}

bool DiskContents::Knows(const ContentHash& name) const {
  return std::memcmp(name.data(), &secret_[kPageHashKeyBytes], kPageAt) == 0;
}

uint64_t DiskContents::PageOf(const ContentHash& name) {
  uint64_t page;
  std::memcpy(&page, &name[kPageAt], sizeof page);
  return page;
}

bool DiskContents::Matches(const ContentHash& name, const uint8_t* bytes) const {
  return NameOf(PageOf(name), bytes) == name;
}

ContentHash DiskContents::NameOf(uint64_t page, const uint8_t* bytes) const {
  ContentHash name;
  std::memcpy(name.data(), &secret_[kPageHashKeyBytes], kPageAt);
  std::memcpy(&name[kPageAt], &page, sizeof page);
  HasherFor(secret_).Hash(bytes, &name[kHashAt]);
  return name;
}

}  // namespace dwcp::disk
