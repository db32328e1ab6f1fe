#include "disk/disk_contents.h"

#include <chrono>
#include <cstring>
#include <utility>

namespace dwcp::disk {
namespace {

// The most entries in the hash table of disk pages. They take 128 MiB, and index about 50 GiB of
// distinct pages.
constexpr uint64_t kSlotsMax = 1 << 24;
constexpr uint64_t kProbes = 8;
// The time budget for reading one page from the local disk image, which is the time that a 100
// Mbit/s link needs to send it. From slower storage, reading a page saves no time.
constexpr int64_t kReadUs = 330;
constexpr int64_t kOverdueUsMax = 1000000;
constexpr size_t kPageAt = 8, kHashAt = 16;
static_assert(kHashAt + kPageHashBytes == kKnownBytes);

// Derive a hash table entry's tag and position from a page's CRC. Both mix all 64 bits, because
// each 32-bit half covers half of the page, and many pages are half zeros.
uint32_t TagOf(PageCrc crc) { return static_cast<uint32_t>(crc * 0xc2b2ae3d27d4eb4fu >> 32) | 1; }
uint64_t PlaceOf(PageCrc crc) { return crc * 0x9e3779b97f4a7c15u >> 32; }

}  // namespace

DiskContents::DiskContents(const DiskSecret& secret, uint64_t page_count)
    : secret_(secret), slots_(std::min(kSlotsMax, 2 * page_count)) {}

DiskContents::DiskContents(const DiskSecret& secret, std::shared_ptr<OpenImage> image)
    : secret_(secret), slots_(0), image_(std::move(image)) {}

uint64_t DiskContents::Find(PageCrc crc) const {
  for (uint64_t probe = 0; probe < std::min(kProbes, slots_.size()); probe++) {
    const uint64_t at = (PlaceOf(crc) + probe) % slots_.size();
    if (slots_[at].tag == 0 || slots_[at].tag == TagOf(crc)) return at;
  }
  return slots_.size();
}

void DiskContents::Note(uint64_t page, PageCrc crc) {
  const uint64_t at = Find(crc);
  if (at < slots_.size()) slots_[at] = {TagOf(crc), static_cast<uint32_t>(page)};
}

bool DiskContents::Name(const uint8_t* bytes, PageCrc crc, ContentHash* name) const {
  const uint64_t at = Find(crc);
  if (at == slots_.size() || slots_[at].tag == 0) return false;
  *name = NameOf(slots_[at].page, bytes);
  return true;
}

bool DiskContents::Read(const ContentHash& name, uint8_t* out) const {
  if (image_ == nullptr || std::memcmp(name.data(), &secret_[kPageHashKeyBytes], kPageAt) != 0) {
    return false;
  }
  uint64_t page;
  std::memcpy(&page, &name[kPageAt], sizeof page);
  if (page >= image_->page_count() || overdue_us_ > kOverdueUsMax) return false;
  const auto start = std::chrono::steady_clock::now();
  const int error = image_->Read(page, out);
  const int64_t took_us = (std::chrono::steady_clock::now() - start) / std::chrono::microseconds(1);
  // Add up the time by which reads exceed their budget. The sum never goes below 0, so earlier fast
  // reads cannot excuse slow ones, which block the engine and the agent.
  overdue_us_ = std::max<int64_t>(0, overdue_us_ + took_us - kReadUs);
  return error == 0 && NameOf(page, out) == name;
}

ContentHash DiskContents::NameOf(uint64_t page, const uint8_t* bytes) const {
  ContentHash name;
  std::memcpy(name.data(), &secret_[kPageHashKeyBytes], kPageAt);
  std::memcpy(&name[kPageAt], &page, sizeof page);
  PageHasher(secret_.data()).Hash(bytes, &name[kHashAt]);
  return name;
}

}  // namespace dwcp::disk
