#include "disk/shared_index.h"

#include <algorithm>
#include <exception>
#include <utility>

namespace dwcp::disk {
namespace {

constexpr uint64_t kReadPages = 512;
// An entry of the index has 32 bits for its page.
constexpr uint64_t kPagesEnd = uint64_t{1} << 32;

}  // namespace

void SharedIndex::SetReading(bool is_reading) {
  std::lock_guard<std::mutex> lock(mutex_);
  if (is_closed_ || std::exchange(is_reading_, is_reading) == is_reading || !is_reading) return;
  changed_.notify_all();
  if (std::exchange(has_thread_, true)) return;
  const auto work = [self = shared_from_this()] {
    self->IndexAll();
    self->is_complete_ = true;
  };
  if (!StartStorageThread(work)) is_complete_ = true;
}

void SharedIndex::Close() {
  std::lock_guard<std::mutex> lock(mutex_);
  is_closed_ = true;
  std::atomic_store(&tables_, std::make_shared<const Tables>());
  changed_.notify_all();
}

bool SharedIndex::Name(const uint8_t* bytes, PageCrc crc, ContentHash* name) const {
  const auto tables = std::atomic_load(&tables_);
  return std::any_of(tables->begin(), tables->end(),
                     [&](const auto& table) { return table->Name(bytes, crc, name); });
}

bool SharedIndex::AwaitTurn() {
  std::unique_lock<std::mutex> lock(mutex_);
  changed_.wait(lock, [this] { return is_reading_ || is_closed_; });
  return !is_closed_;
}

void SharedIndex::IndexAll() {
  std::vector<std::pair<std::unique_ptr<Image>, DiskSecret>> disks;
  for (const SharedFile& file : files_) {
    if (auto image = OpenUncached(file.path)) disks.emplace_back(std::move(image), file.secret);
  }
  // Small disks first: they are the likeliest to be cached in full, and leave their unused share of
  // the limit to the large ones.
  std::sort(disks.begin(), disks.end(), [](const auto& a, const auto& b) {
    return a.first->page_count() < b.first->page_count();
  });
  uint64_t pages_left = pages_max_, disks_left = disks.size();
  for (const auto& [image, secret] : disks) {
    const uint64_t share = std::min(image->page_count(), pages_left / disks_left--);
    pages_left -= share;
    try {
      Index(image.get(), secret, share);
    } catch (const std::exception&) {
      // What was indexed before a read failed is still of use.
    }
  }
}

void SharedIndex::Index(Image* image, const DiskSecret& secret, uint64_t pages_max) {
  const auto table = std::make_shared<DiskContents>(secret, pages_max);
  {
    std::lock_guard<std::mutex> lock(mutex_);
    if (is_closed_) return;
    auto tables = std::make_shared<Tables>(*std::atomic_load(&tables_));
    tables->push_back(table);
    std::atomic_store(&tables_, std::shared_ptr<const Tables>(std::move(tables)));
  }
  const AlignedPages buffer = AllocatePages(kReadPages);
  const uint64_t end = std::min(image->page_count(), kPagesEnd);
  for (uint64_t page = 0; pages_max > 0 && page < end && AwaitTurn();) {
    page = image->SkipZeros(page, end);
    const uint64_t count = std::min({kReadPages, end - page, pages_max});
    image->Read(page, count, buffer.get());
    for (uint64_t i = 0; i < count; i++, page++) {
      const uint8_t* bytes = &buffer[i * kPageBytes];
      if (!IsZeroPage(bytes)) table->Note(page, CrcOfPage(bytes));
    }
    pages_max -= count;
    read_bytes_ += count * kPageBytes;
  }
}

}  // namespace dwcp::disk
