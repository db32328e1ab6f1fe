// The control stream: what is left of QEMU's migration stream without the pages of its large RAM
// blocks, which travel separately. Each frame is a u8 type, a be32 length and a body. If the stream
// begins with QEMU's own magic instead, it is an unmodified migration stream (pass-through mode).
#pragma once
#include <cstdint>

#include "qemu/stream_format.h"

namespace dwcp::qemu {

// The blocks whose pages travel separately: be32 section, be32 count, then str8 name and be64 bytes
// for each. It comes once, between two sections of QEMU's stream.
constexpr uint8_t kControlLayout = 1;
constexpr uint8_t kControlBytes = 2;  // bytes to pass to the destination QEMU unchanged
// QEMU has written all RAM. The body is the be64 sequence number of the last chunk of pages, which
// may still be in flight. The rest of QEMU's stream follows without frames.
constexpr uint8_t kControlRamEnded = 4;
constexpr uint8_t kPassThrough = kFileMagic >> 24;
constexpr size_t kControlHeaderBytes = 5;
constexpr uint32_t kControlBytesMax = 256 * 1024;  // of a frame's body
// A transfer numbers its pages in 32 bits.
constexpr uint64_t kLayoutPagesMax = (uint64_t{1} << 32) - 1;

}  // namespace dwcp::qemu
