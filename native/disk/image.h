// Page-wise access to a disk image as the guest sees it. Calls block, are thread-safe, and throw
// std::system_error. The last page may be partial, and is then read padded with zeros.
#pragma once
#include <algorithm>
#include <cstdint>
#include <memory>

#include "memory/region.h"

namespace dwcp::disk {

constexpr uint64_t PagesOf(uint64_t bytes) { return (bytes + kPageBytes - 1) / kPageBytes; }

class Image {
 public:
  explicit Image(uint64_t size_bytes) : size_bytes_(size_bytes) {}
  virtual ~Image() = default;

  uint64_t page_count() const { return PagesOf(size_bytes_); }
  virtual void Read(uint64_t first, uint64_t count, uint8_t* to) = 0;
  // A null `bytes` writes zeros, as a hole if the image supports holes. The hole is read back, at
  // the latest by Flush, because verification takes a cleared page to be zeros.
  virtual void Write(uint64_t first, uint64_t count, const uint8_t* bytes) = 0;
  // Returns a page number such that all pages from `first` up to it are zero. The returned page
  // itself may be zero too.
  virtual uint64_t SkipZeros(uint64_t first, uint64_t end) = 0;
  // Where the data at page `first` ends, as far as the image knows of holes. Greater than `first`.
  virtual uint64_t EndOfData(uint64_t first) = 0;
  // Makes every write that returned before this call durable.
  virtual void Flush() = 0;
  // Returns a second handle, which sees all writes so far, and whose reads hold up no call of this
  // one. Null if it cannot be opened; throws only if an earlier write fails.
  virtual std::unique_ptr<Image> Reopen() = 0;

 protected:
  uint64_t size_bytes() const { return size_bytes_; }
  uint64_t BytesOf(uint64_t first, uint64_t count) const {
    return std::min(count * kPageBytes, size_bytes_ - first * kPageBytes);
  }

 private:
  const uint64_t size_bytes_;
};

}  // namespace dwcp::disk
