#include "disk/shared_index.h"

#include <algorithm>
#include <exception>
#include <future>
#include <utility>

#include "codec/thread_time.h"

namespace dwcp::disk {
namespace {

constexpr uint64_t kReadPages = 256;
// Every page that is sent before its block is indexed goes whole. With one read at a time, storage
// would rest while its last answer is hashed.
constexpr size_t kReaders = 3;
// An entry of the index has 32 bits for its page.
constexpr uint64_t kPagesEnd = uint64_t{1} << 32;

}  // namespace

// The part of a disk that no reader has taken yet.
struct SharedIndex::Unread {
  // Returns the first page of the next read, and its number of pages. That is 0 at the end.
  std::pair<uint64_t, uint64_t> Take() {
    std::lock_guard<std::mutex> lock(mutex);
    if (pages_max == 0 || page == end) return {end, 0};
    const uint64_t first = image->SkipZeros(page, end);
    const uint64_t count = std::min({kReadPages, end - first, pages_max});
    page = first + count;
    pages_max -= count;
    return {first, count};
  }

  Image* const image;
  uint64_t page;
  const uint64_t end;
  uint64_t pages_max;
  std::mutex mutex;
};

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
    } catch (const std::bad_alloc&) {
      // The other disks' tables may be smaller.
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
  Unread unread{image, 0, std::min(image->page_count(), kPagesEnd), pages_max, {}};
  const auto read = [&] {
    try {
      Read(&unread, table.get());
    } catch (const std::exception&) {
      // What was indexed before a read failed is still of use.
      std::lock_guard<std::mutex> lock(unread.mutex);
      unread.pages_max = 0;
    }
  };
  std::vector<std::future<void>> helpers;
  while (helpers.size() + 1 < kReaders) {
    auto task = std::make_shared<std::packaged_task<void()>>(read);
    std::future<void> done = task->get_future();
    if (!StartStorageThread([task] { (*task)(); })) break;
    helpers.push_back(std::move(done));
  }
  read();
  for (const std::future<void>& helper : helpers) helper.wait();
}

void SharedIndex::Read(Unread* unread, DiskContents* table) {
  const AlignedPages buffer = AllocatePages(kReadPages);
  while (AwaitTurn()) {
    const uint64_t start_cpu_us = ThreadUs();
    const auto [first, count] = unread->Take();
    if (count == 0) return;
    unread->image->Read(first, count, buffer.get());
    for (uint64_t i = 0; i < count; i++) {
      const uint8_t* bytes = &buffer[i * kPageBytes];
      if (!IsZeroPage(bytes)) table->Record(first + i, CrcOfPage(bytes));
    }
    read_bytes_ += count * kPageBytes;
    cpu_us_ += ThreadUs() - start_cpu_us;
  }
}

}  // namespace dwcp::disk
