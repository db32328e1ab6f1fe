// Reads the deltas of a sender of 0.3.0, which cannot be told to send none. Refusing them would
// keep a busy VM from leaving such a host. This file goes with 0.3.0.
//
// A record is the old digest, the new digest, a u16 length, and that many bytes of runs. A run is a
// u16 token and then the XOR of the old and new 64-bit words. The token's low nine bits count the
// words to skip, and its high seven the run's words minus one.
#pragma once
#include <cstddef>
#include <cstdint>
#include <cstring>

#include "engine/frame.h"
#include "memory/page_digester.h"
#include "memory/page_kernels.h"

namespace dwcp {

// Calls `visit` with each run's offset in the page, its offset in the record and its length.
// Returns false at a run that leaves the page or the record.
template <typename Visit>
bool ForEachXorRun(const uint8_t* record, size_t length, Visit visit) {
  size_t in_page = 0;
  for (size_t at = kXorDeltaHeaderBytes; at < length;) {
    uint16_t token;
    if (length - at < sizeof token) return false;
    std::memcpy(&token, record + at, sizeof token);
    at += sizeof token;
    in_page += (token & 511) * sizeof(uint64_t);
    const size_t bytes = ((token >> 9) + 1) * sizeof(uint64_t);
    if (in_page + bytes > kPageBytes || bytes > length - at) return false;
    visit(in_page, at, bytes);
    in_page += bytes;
    at += bytes;
  }
  return true;
}

// The length of the record with which the `bytes` at `record` begin, or 0 if it is malformed.
inline size_t XorDeltaLength(const uint8_t* record, size_t bytes) {
  if (bytes < kXorDeltaHeaderBytes) return 0;
  uint16_t run_bytes;
  std::memcpy(&run_bytes, record + 2 * sizeof(PageDigest), sizeof run_bytes);
  const size_t length = kXorDeltaHeaderBytes + run_bytes;
  if (run_bytes > kXorDeltaBytesMax || length > bytes) return 0;
  return ForEachXorRun(record, length, [](size_t, size_t, size_t) {}) ? length : 0;
}

// Returns the new digest.
inline PageDigest ApplyXorDelta(uint8_t* page, const uint8_t* record, size_t length) {
  ForEachXorRun(record, length, [&](size_t in_page, size_t in_record, size_t bytes) {
    for (size_t i = 0; i < bytes; i++) page[in_page + i] ^= record[in_record + i];
  });
  PageDigest digest;
  std::memcpy(&digest, record + sizeof digest, sizeof digest);
  return digest;
}

}  // namespace dwcp
