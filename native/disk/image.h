// The image of a disk as its guest sees it, page by page. Calls block, come from any thread, and
// throw std::system_error. The last page may be cut, and reads as filled up with zeros.
#pragma once
#include <algorithm>
#include <cstdint>

#include "memory/region.h"

namespace dwcp::disk {

constexpr uint64_t PagesOf(uint64_t bytes) { return (bytes + kPageBytes - 1) / kPageBytes; }

class Image {
 public:
  explicit Image(uint64_t size_bytes) : size_bytes_(size_bytes) {}
  virtual ~Image() = default;

  uint64_t page_count() const { return PagesOf(size_bytes_); }
  virtual void Read(uint64_t first, uint64_t count, uint8_t* to) = 0;
  // Null `bytes` are zeros, which take no room where the image allows that.
  virtual void Write(uint64_t page, const uint8_t* bytes) = 0;
  // All pages from `first` up to the answer are zeros. The page answered may be zeros, too.
  virtual uint64_t SkipZeros(uint64_t first, uint64_t end) = 0;
  // Every write that returned before this call outlives a power loss.
  virtual void Flush() = 0;

 protected:
  uint64_t BytesOf(uint64_t first, uint64_t count) const {
    return std::min(count * kPageBytes, size_bytes_ - first * kPageBytes);
  }

 private:
  const uint64_t size_bytes_;
};

}  // namespace dwcp::disk
