// libFuzzer target for the decoder of chains, and for relative pointers. See scripts/sanitize.mjs.
#include <zstd.h>

#include <algorithm>
#include <cstdlib>
#include <cstring>
#include <vector>

#include "codec/page_decoder.h"

namespace {

using Bytes = std::vector<uint8_t>;
using dwcp::kPageBytes;

void Require(bool holds) {
  if (!holds) abort();
}

// Repeats the input to fill `bytes`.
Bytes Stretched(const Bytes& input, size_t bytes) {
  Bytes stretched(bytes);
  for (size_t i = 0; i < bytes; i++) stretched[i] = input[i % input.size()];
  return stretched;
}

void CheckPointers(const Bytes& input) {
  const Bytes original = Stretched(input, kPageBytes);
  dwcp::PointerBase any;
  std::memcpy(&any, original.data(), sizeof any);
  for (const dwcp::PointerBase base : {any, dwcp::FindPointerBase(original.data())}) {
    Bytes page = original;
    dwcp::ToggleRelativePointers(page.data(), base);
    dwcp::ToggleRelativePointers(page.data(), base);
    Require(page == original);
  }
}

// Appends the next part of a valid zstd stream, which a fuzzer could not guess.
void AppendCompressed(ZSTD_CCtx* zstd, const Bytes& content, Bytes* payload) {
  const size_t used = payload->size();
  payload->resize(used + ZSTD_compressBound(content.size()));
  ZSTD_outBuffer output{payload->data(), payload->size(), used};
  ZSTD_inBuffer input{content.data(), content.size(), 0};
  Require(ZSTD_compressStream2(zstd, &output, &input, ZSTD_e_flush) == 0);
  payload->resize(output.pos);
}

}  // namespace

// The input is a window size, and then chunks: mode, map entry, error of the size, length, bytes.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t bytes) {
  static dwcp::PageDecoder decoder;
  static dwcp::ChainDecoder chain;
  static ZSTD_CCtx* zstd = ZSTD_createCCtx();
  if (bytes == 0) return 0;
  const unsigned window_log = 10 + data[0] % 17;
  ZSTD_CCtx_setParameter(zstd, ZSTD_c_compressionLevel, 1);
  bool has_started = false, is_stream_ours = true;
  for (size_t at = 1; at + 4 < bytes;) {
    const uint8_t mode = data[at], entry = data[at + 1], error = data[at + 2];
    const bool starts_afresh = !has_started || mode & 1, is_compressed = mode & 2;
    const size_t length = std::min<size_t>(1 + data[at + 3], bytes - at - 4);
    const Bytes input(data + at + 4, data + at + 4 + length);
    at += 4 + length;
    CheckPointers(input);

    const dwcp::MapEntry map{0, uint32_t{entry} % 16 << 28 | (1 + entry / 64)};
    const bool is_whole = map.kind() == dwcp::EntryKind::kWhole;
    dwcp::FrameHeader header{};
    header.flags = static_cast<uint32_t>(dwcp::Codec::kChain) << dwcp::kCodecShift;
    header.map_entries = 1;
    header.raw_bytes = static_cast<uint32_t>(is_whole ? map.count() * kPageBytes : length);
    if (dwcp::CheckMap(header, &map, 4) != dwcp::FrameError::kNone) continue;

    Bytes payload = {0, 0, 0, 0, 0, 0, starts_afresh, 0};
    if (starts_afresh) {
      ZSTD_CCtx_reset(zstd, ZSTD_reset_session_only);
      ZSTD_CCtx_setParameter(zstd, ZSTD_c_windowLog, static_cast<int>(window_log));
      has_started = is_stream_ours = true;
    }
    const size_t due = header.raw_bytes + (is_whole ? map.count() * sizeof(dwcp::PointerBase) : 0);
    const size_t content_bytes = due + (error == 1) - (error == 2);
    if (is_compressed) AppendCompressed(zstd, Stretched(input, content_bytes), &payload);
    if (!is_compressed) payload.insert(payload.end(), input.begin(), input.end());
    is_stream_ours = is_stream_ours && is_compressed;
    header.encoded_bytes = static_cast<uint32_t>(payload.size());

    const bool is_decoded = decoder.Decode(header, &map, payload.data(), &chain) != nullptr;
    const bool is_valid = window_log <= dwcp::kChainWindowLog && content_bytes == due;
    if (is_stream_ours && is_whole) Require(is_decoded == is_valid);
    if (!is_decoded) break;
  }
  return 0;
}
