#include "codec/byte_codec.h"

#include <cstring>

#include "codec/entropy.h"

namespace dwcp {
namespace {

// A paused VM or a page fault often waits for these bytes, and the thread has sockets to serve.
constexpr int kFastestLevel = 1;

}  // namespace

uint32_t ByteCodec::Compress(Codec codec, uint8_t* payload, uint32_t bytes) {
  if (codec == Codec::kNone || bytes < kCodecBytesMin || LooksRandom(payload, bytes)) return bytes;
  if (compressed_.size() < bytes) compressed_.resize(bytes);
  const size_t written = compressor_.Compress({codec, kFastestLevel}, payload, bytes,
                                              compressed_.data(), WorthwhileBytesMax(bytes));
  if (written == 0) return bytes;
  std::memcpy(payload, compressed_.data(), written);
  return static_cast<uint32_t>(written);
}

bool ByteCodec::Decompress(const FrameHeader& header, uint8_t* payload) {
  compressed_.assign(payload, payload + header.encoded_bytes);
  return decompressor_.Decompress(header.codec(), compressed_.data(), compressed_.size(), payload,
                                  header.raw_bytes);
}

}  // namespace dwcp
