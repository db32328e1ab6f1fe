// A raw image in a file or block device. It is written with pwrite and not through a mapping, where
// a full disk would raise SIGBUS instead of returning an error.
#pragma once
#include "disk/image.h"

namespace dwcp::disk {

class ImageFile final : public Image {
 public:
  // Duplicates `fd`.
  ImageFile(int fd, uint64_t size_bytes);
  ~ImageFile() override;
  void Read(uint64_t first, uint64_t count, uint8_t* to) override;
  void Write(uint64_t first, uint64_t count, const uint8_t* bytes) override;
  uint64_t SkipZeros(uint64_t first, uint64_t end) override;
  uint64_t EndOfData(uint64_t first) override;
  void Flush() override;
  std::unique_ptr<Image> Reopen() override;

 private:
  void Clear(uint64_t first, uint64_t end);
  // The first of these pages that does not read as zeros, or `end`.
  uint64_t FindData(uint64_t first, uint64_t end);

  int fd_;
};

}  // namespace dwcp::disk
