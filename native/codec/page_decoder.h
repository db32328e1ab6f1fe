// Decodes the body of an untrusted chunk into checked records. Each thread has its own decoder.
#pragma once
#include <cstddef>
#include <cstdint>
#include <memory>

#include "codec/payload_codec.h"
#include "codec/records.h"
#include "engine/frame.h"
#include "memory/page_kernels.h"

namespace dwcp {

class PageDecoder {
 public:
  // Decompresses a chunk's payload and returns its page records, valid until the next call. Returns
  // null if they do not match the header and `map`, the chunk's already validated list of pages.
  const uint8_t* Decode(const FrameHeader& header, const MapEntry* map, const uint8_t* encoded);
  // A scratch page.
  uint8_t* page() { return page_; }

 private:
  alignas(64) uint8_t page_[kPageBytes];
  size_t capacity_ = 0;
  std::unique_ptr<uint8_t[]> payload_;
  Decompressor decompressor_;
};

}  // namespace dwcp
