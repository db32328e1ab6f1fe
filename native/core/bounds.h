// Limits that both the flow-control rules and the wire format depend on.
#pragma once
#include <cstdint>

namespace dwcp {

// How far beyond the cumulative acknowledgement a sequence may be; the size of the ack bitmap.
constexpr uint32_t kOutstandingMax = 1024;
// The largest body of a frame that lists refused pages.
constexpr uint32_t kRefusedBytesMax = 1024;

}  // namespace dwcp
