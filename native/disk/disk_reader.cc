#include "disk/disk_reader.h"

#include <sys/mman.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <system_error>
#include <utility>

namespace dwcp::disk {
namespace {

constexpr uint64_t kReadPagesMax = 1024;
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

DiskReader::Stretch DiskReader::StretchFrom(uint64_t page) {
  const Extent extent = client_.ExtentAt(page * kPageBytes);
  const uint64_t past = extent.end();
  const bool must_read =
      pass_.bitmap.empty() ? !(extent.flags & kReadsAsZero) : (extent.flags & kDirty) != 0;
  const uint64_t whole_end = past == client_.size_bytes() ? PagesOf(past) : past / kPageBytes;
  // If an extent ends inside a page, read that page: the next extent may have data in it.
  if (must_read || whole_end == page) return {std::min(PagesOf(past), page + kReadPagesMax), true};
  return {whole_end, false};
}

template <typename Visit>
void DiskReader::Read(uint64_t first, uint64_t end, const Visit& visit) {
  const uint64_t bytes = std::min(end * kPageBytes, client_.size_bytes()) - first * kPageBytes;
  client_.Read(first * kPageBytes, static_cast<uint32_t>(bytes), buffer_->page(0));
  // The disk may end within its last page.
  std::memset(buffer_->page(0) + bytes, 0, (end - first) * kPageBytes - bytes);
  for (uint64_t page = first; page < end; page++) {
    const uint8_t* read = buffer_->page(page - first);
    const bool is_zero = IsZeroPage(read);
    if (!is_zero && pass_.contents != nullptr) pass_.contents->Record(page, CrcOfPage(read));
    visit(page, is_zero ? nullptr : read);
  }
}

uint64_t DiskReader::ReadAhead(uint64_t bytes_max) {
  const uint64_t page_count = pass_.region->page_count();
  std::optional<PageHasher> hasher;
  if (pass_.secret) hasher.emplace(pass_.secret->data());
  if (hasher && !own_hashes_) own_hashes_.emplace(page_count);
  uint64_t seen = 0;
  while (seen * kPageBytes < bytes_max && read_ahead_end_ < page_count) {
    const Stretch stretch = StretchFrom(read_ahead_end_);
    if (stretch.must_read) {
      Read(read_ahead_end_, stretch.end, [&](uint64_t page, const uint8_t* bytes) {
        if (hasher && bytes != nullptr) hasher->Hash(bytes, (*own_hashes_)[page].data());
      });
      seen += stretch.end - read_ahead_end_;
    }
    read_ahead_end_ = stretch.end;
  }
  return seen * kPageBytes;
}

uint64_t DiskReader::Next(PageSet* pages, uint64_t bytes_max) {
  const uint64_t first_hashes = next_page_ / kHashesPerPage;
  uint64_t seen = 0;
  while (seen * kPageBytes < bytes_max && next_page_ < pass_.region->page_count()) {
    const auto [end, must_read] = StretchFrom(next_page_);
    seen += must_read ? ReadPages(end, pages) : SkipPages(end, pages);
  }
  if (survey_ != nullptr) {
    const uint64_t bytes = (next_page_ / kHashesPerPage - first_hashes) * kPageBytes;
    (void)madvise(survey_->hashes->page(first_hashes), bytes, MADV_DONTNEED);
  }
  return seen * kPageBytes;
}

uint64_t DiskReader::ReadPages(uint64_t end, PageSet* pages) {
  uint64_t first = std::exchange(next_page_, end);
  const uint64_t count = end - first;
  while (first < end && WasHashedEqual(first)) first++;
  if (first == end) return count;
  while (WasHashedEqual(end - 1)) end--;
  Read(first, end, [&](uint64_t page, const uint8_t* bytes) {
    if (!IsNeeded(page, bytes)) return;
    std::memcpy(pass_.region->page(page), bytes == nullptr ? kZeroPage : bytes, kPageBytes);
    pages->Add(page);
  });
  return count;
}

uint64_t DiskReader::SkipPages(uint64_t end, PageSet* pages) {
  // These pages are zeros at the source, but the destination's existing image may have old data
  // there. Such pages are sent as zero pages.
  const uint64_t old_data =
      survey_ ? survey_->filled.Next(next_page_ / kHashesPerPage) * kHashesPerPage : end;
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
  if (survey_ == nullptr) return bytes != nullptr;
  uint8_t hash[kPageHashBytes] = {};
  if (bytes != nullptr) survey_->hasher.Hash(bytes, hash);
  return std::memcmp(hash, survey_->HashOf(page), sizeof hash) != 0;
}

bool DiskReader::WasHashedEqual(uint64_t page) const {
  if (survey_ == nullptr || !own_hashes_ || page >= read_ahead_end_) return false;
  return std::memcmp((*own_hashes_)[page].data(), survey_->HashOf(page), kPageHashBytes) == 0;
}

}  // namespace dwcp::disk
