// A Region is a range of pages that can be migrated. It is usually a memfd mapped with MAP_SHARED,
// so that passing the file descriptor is enough to share it.
#pragma once
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "memory/bus_guard.h"
#include "memory/page_kernels.h"

namespace dwcp {

class PageQueue;

// Gets the content of `count` consecutive pages.
using PageVisitor = std::function<void(uint64_t first, uint64_t count, const uint8_t* bytes)>;

// Backing store for a region that is not this process's memory, such as a disk image. Calls return
// 0 or an errno.
class PageFile {
 public:
  virtual ~PageFile() = default;
  virtual int Read(uint64_t page, uint8_t* to) = 0;
  virtual int Write(uint64_t first, uint64_t count, const uint8_t* bytes) = 0;
  virtual int Clear(uint64_t first, uint64_t count) = 0;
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
  // joined region has no `fd()`.
  struct Part {
    int fd;
    uint64_t size_bytes;
  };
  static std::shared_ptr<Region> Join(const std::vector<Part>& parts, bool coarse);

  // Creates a region that is not mapped into memory. Its pages are read and written through `file`.
  static std::shared_ptr<Region> Of(std::shared_ptr<PageFile> file, uint64_t size_bytes);
  // Creates a region that can only be sent. Its pages come through `queue`.
  static std::shared_ptr<Region> Of(std::shared_ptr<PageQueue> queue, uint64_t size_bytes);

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
  // The first page from `page` on that is not a hole of its file, or page_count() if there is none.
  // Safe on any thread. Throws std::system_error.
  uint64_t NextData(uint64_t page) const;
  // Visits the pages from `first` to before `end`, except holes: reading one through the mapping
  // would allocate it. Safe on any thread. Throws std::system_error.
  void VisitData(uint64_t first, uint64_t end, const PageVisitor& visit) const;
  void Read(uint64_t page, uint8_t* to);
  void Write(uint64_t first, uint64_t count, const uint8_t* bytes);
  // Zeroes pages. A page that is already zero is not written.
  void Clear(uint64_t first, uint64_t count);
  const std::shared_ptr<PageQueue>& queue() const { return queue_; }
  // The PageFile's first errno, or 0.
  int error() const { return error_; }
  // Whether a file of a joined region was truncated or ran out of space. The region then reads as
  // zeros, or as holes.
  bool IsLost() const;
  // Whether writes are tracked per huge page, so that most pages reported dirty have not changed.
  bool coarse() const { return coarse_; }

 private:
  Region(int fd, uint8_t* data, uint64_t size_bytes)
      : fd_(fd), data_(data), size_bytes_(size_bytes) {}
  void RecordError(int error);

  int fd_;
  uint8_t* data_;
  uint64_t size_bytes_;
  uint64_t offset_bytes_ = 0;
  // The files of a joined region, with descriptors of its own.
  std::vector<Part> parts_;
  std::shared_ptr<PageFile> file_;
  std::shared_ptr<PageQueue> queue_;
  std::atomic<int> error_{0};
  std::unique_ptr<BusGuard> guard_;
  bool coarse_ = false;
};

}  // namespace dwcp
