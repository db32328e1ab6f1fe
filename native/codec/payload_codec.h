// Compresses and decompresses a chunk's whole payload, so that its pages compress together. Each
// thread keeps one object with the libraries' state, so that a chunk needs no allocation.
#pragma once
#include <cstddef>
#include <cstdint>
#include <memory>

#include "codec/policy.h"

struct ZSTD_CCtx_s;
struct ZSTD_DCtx_s;

namespace dwcp {

// The largest compressed size that still saves enough to justify decompression at the peer.
constexpr size_t WorthwhileBytesMax(size_t raw_bytes) { return raw_bytes - raw_bytes / 32; }
// Smaller payloads gain nothing from compression.
constexpr size_t kCodecBytesMin = 64;

class Compressor {
 public:
  Compressor();
  ~Compressor();
  Compressor(const Compressor&) = delete;
  Compressor& operator=(const Compressor&) = delete;

  // Bytes written to `out`, or 0 when they would be more than `capacity`.
  size_t Compress(CodecChoice choice, const uint8_t* in, size_t bytes, uint8_t* out,
                  size_t capacity);

 private:
  ZSTD_CCtx_s* zstd_ = nullptr;
  std::unique_ptr<uint8_t[]> lz4_;
};

class Decompressor {
 public:
  Decompressor() = default;
  ~Decompressor();
  Decompressor(const Decompressor&) = delete;
  Decompressor& operator=(const Decompressor&) = delete;

  // Returns true only if `in` is valid and expands to exactly `exact_bytes`. Never writes more.
  bool Decompress(Codec codec, const uint8_t* in, size_t bytes, uint8_t* out, size_t exact_bytes);

 private:
  ZSTD_DCtx_s* zstd_ = nullptr;
};

}  // namespace dwcp
