// Decodes the body of an untrusted chunk into checked records. Each thread has its own decoder.
#pragma once
#include <cstddef>
#include <cstdint>
#include <vector>

#include "codec/chain.h"
#include "codec/payload_codec.h"
#include "codec/records.h"
#include "engine/frame.h"
#include "memory/page_kernels.h"

namespace dwcp {

class PageDecoder {
 public:
  // Decompresses a chunk's payload and returns its page records, valid until the next call. Returns
  // null if they do not match the header and `map`, the chunk's already validated list of pages.
  // A chained chunk needs its `chain`.
  const uint8_t* Decode(const FrameHeader& header, const MapEntry* map, const uint8_t* encoded,
                        ChainDecoder* chain = nullptr);
  // A scratch page.
  uint8_t* page() { return page_; }

 private:
  alignas(64) uint8_t page_[kPageBytes];
  std::vector<uint8_t> payload_;
  Decompressor decompressor_;
};

}  // namespace dwcp
