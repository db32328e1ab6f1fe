// Limits that both the flow-control rules and the wire format depend on.
#pragma once
#include <cstdint>

namespace dwcp {

// How far a chunk's sequence number may be ahead of the cumulative acknowledgement. This is also
// the number of bits in the selective acknowledgement bitmap.
constexpr uint32_t kOutstandingMax = 1024;
// The largest body of a frame in which the receiver lists the pages that it needs resent in full.
constexpr uint32_t kRefusedBytesMax = 1024;

}  // namespace dwcp
