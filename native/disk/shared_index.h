// Indexes the disks that both hosts can read, on threads of its own, while the index is already in
// use. Without the guest's memory to follow, it reads every page.
#pragma once
#include <atomic>
#include <condition_variable>
#include <memory>
#include <mutex>
#include <optional>
#include <vector>

#include "codec/storage.h"
#include "disk/memory_sample.h"
#include "disk/read_plan.h"
#include "disk/shared_file.h"

namespace dwcp::disk {

class SharedIndex final : public StorageIndex, public std::enable_shared_from_this<SharedIndex> {
 public:
  // Reads at most `bytes_max` of all files together. Holes are skipped, and do not count.
  SharedIndex(std::vector<SharedFile> files, uint64_t bytes_max)
      : files_(std::move(files)), pages_max_(bytes_max / kPageBytes) {}
  // For a copied disk, which was indexed while it was sent.
  explicit SharedIndex(std::shared_ptr<const DiskContents> complete)
      : pages_max_(0), tables_(std::make_shared<const Tables>(1, std::move(complete))) {
    is_complete_ = has_thread_ = true;
  }

  void SetReading(bool is_reading) override;
  void Follow(std::shared_ptr<Region> memory) override;
  void SetPageUs(double us) override { page_us_ = us; }
  bool is_complete() const override { return is_complete_; }
  uint64_t read_bytes() const override { return read_bytes_; }
  uint64_t data_bytes() const override { return data_bytes_; }
  uint64_t cpu_us() const override { return cpu_us_; }
  bool Name(const uint8_t* bytes, PageCrc crc, ContentHash* name) const override;
  void Close() override;

 private:
  using Tables = std::vector<std::shared_ptr<const DiskContents>>;
  struct Unread;
  void SampleMemory();
  void IndexAll();
  void Index(Image* image, const DiskSecret& secret, uint64_t pages_max);
  void ReadPass(Unread* unread);
  void ReadZone(Unread* unread, ReadPlan::Zone zone, uint8_t* buffer);
  // Returns how many of the pages are in the sample.
  uint64_t ReadPages(Unread* unread, uint64_t first, uint64_t count, uint8_t* buffer);
  // Waits while indexing is paused. Returns false once the index is closed.
  bool AwaitTurn();

  const std::vector<SharedFile> files_;
  const uint64_t pages_max_;
  // Replaced as a whole, because encoding threads read it without `mutex_`.
  std::shared_ptr<const Tables> tables_ = std::make_shared<const Tables>();
  std::atomic<uint64_t> read_bytes_{0}, data_bytes_{0}, cpu_us_{0};
  std::atomic<double> page_us_{0};
  std::atomic<bool> is_complete_{false};
  std::optional<MemorySample> sample_;  // fixed before the first read
  std::mutex mutex_;                    // never held during I/O
  std::condition_variable changed_;
  std::shared_ptr<Region> memory_;  // until it is sampled
  bool is_reading_ = false, has_thread_ = false, is_closed_ = false;
};

}  // namespace dwcp::disk
