// The control stream: the ordered bytes that go from Source to Target while the pages travel
// separately. Each frame is a u8 type, a be32 length and a body. If the stream begins with QEMU's
// own magic instead, it is an unmodified migration stream (pass-through mode).
#pragma once
#include <cstdint>

#include "qemu/stream_format.h"

namespace dwcp::qemu {

constexpr uint8_t kControlLayout = 1;  // be32 section, be32 count, then str8 name, be64 bytes each
constexpr uint8_t kControlBytes = 2;   // bytes to pass to the destination QEMU unchanged
constexpr uint8_t kControlRound = 3;   // a round of pages ended
// This frame type says that QEMU has written all RAM, and that the rest of its stream goes to the
// destination QEMU unchanged. An empty body means that every page has arrived. Otherwise the body
// is the be64 sequence number of the last chunk of pages, which may still be in flight.
constexpr uint8_t kControlRamEnded = 4;
constexpr uint8_t kPassThrough = kFileMagic >> 24;
constexpr size_t kControlHeaderBytes = 5;
// The largest frame body: a RAM layout, or the part of QEMU's stream before the first page.
constexpr uint32_t kControlBytesMax = 256 * 1024;

}  // namespace dwcp::qemu
