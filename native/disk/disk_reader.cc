#include "disk/disk_reader.h"

#include <sys/mman.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <system_error>
#include <utility>

namespace dwcp::disk {
namespace {

constexpr uint64_t kReadPagesMax = 256;
constexpr uint32_t kDirty = 1;  // the extent flag in a qemu:dirty-bitmap context

}  // namespace

DiskReader::DiskReader(Pass pass)
    : pass_(std::move(pass)),
      client_(pass_.socket_path, pass_.export_name,
              pass_.bitmap.empty() ? kAllocation : "qemu:dirty-bitmap:" + pass_.bitmap),
      buffer_(Region::Scratch(kReadPagesMax * kPageBytes)) {
  if (PagesOf(client_.size_bytes()) != pass_.region->page_count()) {
    throw std::system_error(EINVAL, std::generic_category(),
                            "the size of the NBD export differs from the expected disk size");
  }
}

uint64_t DiskReader::Next(PageSet* pages, uint64_t bytes_max) {
  const uint64_t page_count = pass_.region->page_count();
  const uint64_t first_hashes = next_page_ / kHashesPerPage;
  uint64_t seen = 0;
  while (seen * kPageBytes < bytes_max && next_page_ < page_count) {
    const Extent extent = client_.ExtentAt(next_page_ * kPageBytes);
    const uint64_t past = extent.end();
    const bool must_read =
        pass_.bitmap.empty() ? !(extent.flags & kReadsAsZero) : (extent.flags & kDirty) != 0;
    const uint64_t whole_end = past == client_.size_bytes() ? page_count : past / kPageBytes;
    // If an extent ends inside a page, read that page: the next extent may have data in it.
    if (must_read || whole_end == next_page_) {
      seen += ReadPages(std::min(PagesOf(past), next_page_ + kReadPagesMax), pages);
    } else {
      seen += SkipPages(whole_end, pages);
    }
  }
  if (pass_.page_hashes != nullptr) {
    const uint64_t bytes = (next_page_ / kHashesPerPage - first_hashes) * kPageBytes;
    (void)madvise(pass_.page_hashes->hashes->page(first_hashes), bytes, MADV_DONTNEED);
  }
  return seen * kPageBytes;
}

uint64_t DiskReader::ReadPages(uint64_t end, PageSet* pages) {
  const uint64_t first = std::exchange(next_page_, end);
  const uint64_t bytes = std::min(end * kPageBytes, client_.size_bytes()) - first * kPageBytes;
  client_.Read(first * kPageBytes, static_cast<uint32_t>(bytes), buffer_->page(0));
  // The disk may end within its last page.
  std::memset(buffer_->page(0) + bytes, 0, (end - first) * kPageBytes - bytes);
  for (uint64_t page = first; page < end; page++) {
    const uint8_t* read = buffer_->page(page - first);
    const bool is_zero = IsZeroPage(read);
    if (!is_zero && pass_.contents != nullptr) pass_.contents->Record(page, CrcOfPage(read));
    if (!IsNeeded(page, is_zero ? nullptr : read)) continue;
    std::memcpy(pass_.region->page(page), read, kPageBytes);
    pages->Add(page);
  }
  return end - first;
}

uint64_t DiskReader::SkipPages(uint64_t end, PageSet* pages) {
  // These pages are zeros at the source, but the destination's existing image may have old data
  // there. Such pages are sent as zero pages.
  const uint64_t old_data =
      pass_.page_hashes
          ? pass_.page_hashes->filled.Next(next_page_ / kHashesPerPage) * kHashesPerPage
          : end;
  const uint64_t first = std::max(next_page_, old_data);
  next_page_ = end = std::min(end, old_data + kHashesPerPage);
  uint64_t count = 0;
  for (uint64_t page = first; page < end; page++) {
    if (!IsNeeded(page, nullptr)) continue;
    pass_.region->Clear(page, 1);
    pages->Add(page);
    count++;
  }
  return count;
}

bool DiskReader::IsNeeded(uint64_t page, const uint8_t* bytes) const {
  if (!pass_.bitmap.empty()) return true;
  if (pass_.page_hashes == nullptr) return bytes != nullptr;
  uint8_t hash[kPageHashBytes] = {};
  if (bytes != nullptr) pass_.page_hashes->hasher.Hash(bytes, hash);
  return std::memcmp(hash, pass_.page_hashes->HashOf(page), sizeof hash) != 0;
}

}  // namespace dwcp::disk
