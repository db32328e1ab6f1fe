// A Region is a range of pages that can be migrated. It is usually a memfd mapped with MAP_SHARED,
// so that passing the file descriptor is enough to share it.
#pragma once
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "memory/bus_guard.h"

namespace dwcp {

constexpr size_t kPageBytes = 4096;

// Intercepts every write to a region that is changed only through Region::Change, so that it can
// save the old content of a page first.
class PageKeeper {
 public:
  virtual ~PageKeeper() = default;
  // Writes `count` bytes at `offset` of a page, or zeros if `bytes` is null.
  virtual void Change(uint64_t page, size_t offset, const uint8_t* bytes, size_t count) = 0;
};

// Backing store for a region that is not memory, such as a disk image. Calls return 0 or an errno.
class PageFile {
 public:
  virtual ~PageFile() = default;
  virtual int Read(uint64_t page, uint8_t* to) = 0;
  virtual int Write(uint64_t page, const uint8_t* bytes) = 0;
  virtual int Clear(uint64_t page) = 0;
};

class Region {
 public:
  // Creates a memfd. All factories throw std::system_error with errno.
  static std::shared_ptr<Region> Create(const std::string& name, uint64_t size_bytes);
  // Private memory without a file. It uses transparent huge pages, which shared memory rarely gets.
  // Without them the first fill would spend more time on faults than on copies.
  static std::shared_ptr<Region> Scratch(uint64_t size_bytes);
  // Maps `size_bytes` of `fd` from `offset_bytes`, shared and writable; duplicates `fd`.
  static std::shared_ptr<Region> Map(int fd, uint64_t size_bytes, uint64_t offset_bytes);
  // One of the files that `Join` maps, whole and one after the other, into a single region. A
  // joined region has no file descriptor.
  struct Part {
    int fd;
    uint64_t size_bytes;
  };
  static std::shared_ptr<Region> Join(const std::vector<Part>& parts, bool coarse);

  // Creates a region that is not mapped into memory. Its pages are read and written through `file`.
  static std::shared_ptr<Region> Of(std::unique_ptr<PageFile> file, uint64_t size_bytes);

  Region(const Region&) = delete;
  Region& operator=(const Region&) = delete;
  ~Region();

  uint8_t* data() const { return data_; }
  uint64_t size_bytes() const { return size_bytes_; }
  uint64_t page_count() const { return size_bytes_ / kPageBytes; }
  uint8_t* page(uint64_t index) const { return data_ + index * kPageBytes; }
  // The file descriptor, or -1 if the region has none.
  int fd() const { return fd_; }
  // False for a region on a PageFile, whose pages only Read, Write and Clear can reach.
  bool mapped() const { return data_ != nullptr; }
  void Read(uint64_t page, uint8_t* to);
  void Write(uint64_t page, const uint8_t* bytes);
  // Zeroes a page. A page that is already zero is not written.
  void Clear(uint64_t page);
  // The PageFile's first errno, or 0.
  int error() const { return error_; }
  // Whether a file of a joined region was truncated or ran out of space. The region then reads as
  // zeros.
  bool lost() const { return guard_ != nullptr && guard_->lost(); }
  // Whether writes are tracked per huge page, so that most pages reported dirty have not changed.
  bool coarse() const { return coarse_; }

  // Declares that from now on pages are written only through Change. The PageKeeper, which keeps
  // old versions of pages, can then put off copying a page until it is about to change.
  void Confine() { confined_ = true; }
  bool confined() const { return confined_; }
  void SetKeeper(std::weak_ptr<PageKeeper> keeper);
  void Change(uint64_t page, size_t offset, const uint8_t* bytes, size_t count);

 private:
  Region(int fd, uint8_t* data, uint64_t size_bytes)
      : fd_(fd), data_(data), size_bytes_(size_bytes) {}
  void Note(int error);

  int fd_;
  uint8_t* data_;
  uint64_t size_bytes_;
  std::unique_ptr<PageFile> file_;
  std::atomic<int> error_{0};
  std::unique_ptr<BusGuard> guard_;
  bool coarse_ = false;
  bool confined_ = false;
  std::mutex keeper_mutex_;  // held while a page changes
  std::weak_ptr<PageKeeper> keeper_;
};

// Copies `count` bytes, or writes zeros if `bytes` is null.
void PutBytes(uint8_t* to, const uint8_t* bytes, size_t count);

}  // namespace dwcp
