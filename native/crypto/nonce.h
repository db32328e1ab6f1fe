// The 96-bit AES-GCM nonce: lane (u16), key generation (u16), counter (u64), little-endian. A lane
// is an independent counter that only one thread uses at a time, so no nonce repeats under a key.
#pragma once
#include <cstdint>
#include <cstring>

#include "crypto/gcm.h"

namespace dwcp {

// A lane is an independent nonce counter. Data chunks and control frames use separate lanes, or a
// flood of acknowledgements could push the nonce of a chunk that is queued on a slow connection out
// of the replay window.
constexpr uint32_t kChunkLanes = 16;
constexpr uint32_t kSmallLanes = 4;
constexpr uint32_t kLanes = kChunkLanes + kSmallLanes;

struct Nonce {
  uint16_t generation = 0;
  uint16_t lane = 0;
  uint64_t counter = 0;

  static Nonce Read(const uint8_t* in) {
    Nonce nonce;
    std::memcpy(&nonce.lane, in, 2);
    std::memcpy(&nonce.generation, in + 2, 2);
    std::memcpy(&nonce.counter, in + 4, 8);
    return nonce;
  }
  void Write(uint8_t* out) const {
    std::memcpy(out, &lane, 2);
    std::memcpy(out + 2, &generation, 2);
    std::memcpy(out + 4, &counter, 8);
  }
};

}  // namespace dwcp
