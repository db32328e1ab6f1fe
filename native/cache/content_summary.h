// The summary that tells a peer which pages this cache holds: the upper 32 bits of each
// fingerprint, sorted and delta-encoded, in pieces that can be decoded independently. It takes
// about two bytes per page at half a million pages.
#pragma once
#include <cstddef>
#include <cstdint>
#include <vector>

#include "engine/frame.h"

namespace dwcp {

// The most cached pages that are listed for a peer. Two million pages (8 GiB) take 4 MiB to list.
constexpr size_t kSummaryPagesMax = 1u << 21;

struct ContentSummary {
  // The encoded list of cached pages, split into pieces of at most kContentPieceBytesMax bytes.
  // There is always at least one piece, which may be empty.
  std::vector<std::vector<uint8_t>> pieces;
};

inline uint32_t ShortFingerprint(uint64_t fingerprint) {
  return static_cast<uint32_t>(fingerprint >> 32);
}

// Encodes the fingerprints of cached pages as a compact list for a peer, leaving out those beyond
// the list's size limit. Sorts and deduplicates `fingerprints` in place.
ContentSummary Summarise(std::vector<uint32_t>* fingerprints);
// Appends the fingerprints of a piece from the wire. False when the piece is malformed.
bool ReadPiece(const uint8_t* bytes, size_t size, std::vector<uint32_t>* fingerprints);

}  // namespace dwcp
