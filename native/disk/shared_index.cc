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
  // The first pass finds the zones, and leaves the holes between them out.
  std::optional<ReadPlan::Zone> TakeZone() {
    std::lock_guard<std::mutex> lock(mutex);
    if (pages_max == 0) return std::nullopt;
    if (page < end) page = image->SkipZeros(page, end);
    if (page < end) return ReadPlan::Zone{std::exchange(page, page + plan.zone_pages()), 0};
    if (zones.empty()) return std::nullopt;
    const ReadPlan::Zone zone = zones.front();
    zones.pop_front();
    return zone;
  }

  // Returns how many of these pages may still be read.
  uint64_t TakePages(uint64_t count) {
    std::lock_guard<std::mutex> lock(mutex);
    count = std::min(count, pages_max);
    pages_max -= count;
    return count;
  }

  Image* const image;
  DiskContents* const table;
  const uint64_t end;
  std::mutex mutex;  // guards the fields below
  uint64_t pages_max;
  ReadPlan plan;
  uint64_t page = 0;
  std::deque<ReadPlan::Zone> zones = {};  // the rest of a later pass
};

void SharedIndex::Follow(std::shared_ptr<Region> memory) {
  std::lock_guard<std::mutex> lock(mutex_);
  if (!is_closed_ && !has_thread_) memory_ = std::move(memory);
}

void SharedIndex::SetReading(bool is_reading) {
  std::lock_guard<std::mutex> lock(mutex_);
  if (is_closed_ || std::exchange(is_reading_, is_reading) == is_reading || !is_reading) return;
  changed_.notify_all();
  if (std::exchange(has_thread_, true)) return;
  const auto work = [self = shared_from_this()] {
    self->SampleMemory();
    self->IndexAll();
    self->is_complete_ = true;
  };
  if (!StartStorageThread(work)) is_complete_ = true;
}

void SharedIndex::Close() {
  std::lock_guard<std::mutex> lock(mutex_);
  is_closed_ = true;
  memory_.reset();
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

// Lets go of the memory before any disk is opened, because storage may hang.
void SharedIndex::SampleMemory() {
  std::unique_lock<std::mutex> lock(mutex_);
  const std::shared_ptr<Region> memory = std::move(memory_);
  lock.unlock();
  if (memory == nullptr) return;
  const uint64_t start_cpu_us = ThreadUs();
  try {
    sample_.emplace(*memory);
  } catch (const std::exception&) {
    // Every page is read then.
  }
  cpu_us_ += ThreadUs() - start_cpu_us;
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
  const ReadPlan plan(sample_ ? sample_->stride() : kReadPages / 4);
  Unread unread{image, table.get(), std::min(image->page_count(), kPagesEnd), {}, pages_max, plan};
  do {
    ReadPass(&unread);
    unread.zones = unread.plan.NextPass(page_us_);
  } while (!unread.zones.empty());
}

void SharedIndex::ReadPass(Unread* unread) {
  const auto read = [&] {
    try {
      const AlignedPages buffer = AllocatePages(kReadPages);
      while (AwaitTurn()) {
        const std::optional<ReadPlan::Zone> zone = unread->TakeZone();
        if (!zone) return;
        ReadZone(unread, *zone, buffer.get());
      }
    } catch (const std::exception&) {
      // What was indexed before a read failed is still of use.
      std::lock_guard<std::mutex> lock(unread->mutex);
      unread->pages_max = 0;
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

void SharedIndex::ReadZone(Unread* unread, ReadPlan::Zone zone, uint8_t* buffer) {
  ReadPlan& plan = unread->plan;
  const uint64_t start_cpu_us = ThreadUs();
  uint64_t found = 0;
  const auto read = [&](uint64_t first, uint64_t count) {
    found += ReadPages(unread, first, count, buffer);
  };
  read(plan.NextStripe(zone), plan.stripe_pages());
  zone.read_stripes++;
  const bool is_wanted = found > 0 || !sample_;
  if (is_wanted) plan.ForEachUnreadRun(zone, read);
  std::lock_guard<std::mutex> lock(unread->mutex);
  plan.Found(found);
  plan.Spent(ThreadUs() - start_cpu_us);
  if (!is_wanted) plan.Postpone(zone);
}

uint64_t SharedIndex::ReadPages(Unread* unread, uint64_t first, uint64_t count, uint8_t* buffer) {
  const uint64_t end = std::min(first + count, unread->end);
  uint64_t found = 0;
  while (first < end && AwaitTurn()) {
    const uint64_t start_cpu_us = ThreadUs();
    first = unread->image->SkipZeros(first, end);
    count = unread->TakePages(std::min(kReadPages, end - first));
    if (count == 0) break;
    unread->image->Read(first, count, buffer);
    uint64_t data_pages = 0;
    for (uint64_t i = 0; i < count; i++) {
      const uint8_t* bytes = &buffer[i * kPageBytes];
      if (IsZeroPage(bytes)) continue;
      data_pages++;
      const PageCrc crc = CrcOfPage(bytes);
      unread->table->Record(first + i, crc);
      if (sample_ && sample_->Has(crc)) found++;
    }
    first += count;
    read_bytes_ += count * kPageBytes;
    data_bytes_ += data_pages * kPageBytes;
    cpu_us_ += ThreadUs() - start_cpu_us;
  }
  return found;
}

}  // namespace dwcp::disk
