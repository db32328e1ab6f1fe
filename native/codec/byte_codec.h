// Compresses and decompresses the chunks of a byte stream in their own buffers. Each I/O thread has
// its own object.
#pragma once
#include <cstdint>
#include <vector>

#include "codec/payload_codec.h"

namespace dwcp {

class ByteCodec {
 public:
  // Returns the payload's new length, which is `bytes` if it was not worth compressing.
  uint32_t Compress(Codec codec, uint8_t* payload, uint32_t bytes);
  // `payload` must have room for `header.raw_bytes`. False unless it expands to exactly that.
  bool Decompress(const FrameHeader& header, uint8_t* payload);

 private:
  Compressor compressor_;
  Decompressor decompressor_;
  std::vector<uint8_t> compressed_;
};

}  // namespace dwcp
