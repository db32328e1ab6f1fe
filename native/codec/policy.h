// How a sender compresses pages: the policy that was requested (`CodecPolicy`), and a concrete
// codec and level (`CodecChoice`).
#pragma once
#include <cstdint>

#include "engine/frame.h"

namespace dwcp {

struct CodecChoice {
  Codec codec = Codec::kNone;
  int level = 0;
};

inline bool operator==(const CodecChoice& a, const CodecChoice& b) {
  return a.codec == b.codec && a.level == b.level;
}

// What a chunk gets if it should join a chain, but cannot.
constexpr CodecChoice kUnchained = {Codec::kZstd, 3};

// The cost of encoding one chunk.
struct CodecCost {
  uint64_t raw_bytes = 0;
  uint64_t encoded_bytes = 0;
  uint64_t cpu_us = 0;
};

struct CodecPolicy {
  enum class Kind : uint8_t { kRaw, kFixed, kAdaptive };
  Kind kind = Kind::kRaw;
  CodecChoice fixed;              // kFixed only
  bool peer_reads_chains = true;  // a relay does not
  // kAdaptive only: the rate from which the chooser starts. 0 keeps its present estimate.
  uint64_t wire_bytes_per_sec = 0;
  // kAdaptive only: the bytes of pages that one of this host's cores builds into LZ4 chunks in a
  // second, as measured apart from any transfer. 0 assumes a typical processor.
  uint64_t lz4_bytes_per_sec = 0;
};

}  // namespace dwcp
