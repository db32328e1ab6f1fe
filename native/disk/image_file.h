// A raw image: a file, or a device. The image is written by calls, since a full disk is an error
// there, and would be a signal in mapped memory.
#pragma once
#include "disk/image.h"

namespace dwcp::disk {

class ImageFile final : public Image {
 public:
  // Duplicates `fd`.
  ImageFile(int fd, uint64_t size_bytes);
  ~ImageFile() override;
  void Read(uint64_t first, uint64_t count, uint8_t* to) override;
  void Write(uint64_t page, const uint8_t* bytes) override;
  uint64_t SkipZeros(uint64_t first, uint64_t end) override;
  void Flush() override;

 private:
  void Clear(uint64_t page);

  int fd_;
};

}  // namespace dwcp::disk
