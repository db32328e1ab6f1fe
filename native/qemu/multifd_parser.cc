#include "qemu/multifd_parser.h"

#include "qemu/stream_format.h"

namespace dwcp::qemu {
namespace {

constexpr size_t kUuidBytes = 16;
constexpr size_t kHelloUnusedBytes = 39;
// The compression method bits, as of QEMU 10. QEMU 7.2 uses only the lowest two.
constexpr uint32_t kFlagsMethod = 0x3e;
constexpr uint64_t kPayloadBytesMax = 2 * uint64_t{kMultifdPagesMax} * kTargetPageBytes;
constexpr uint64_t kStateBytesMax = uint64_t{64} << 20;

}  // namespace

size_t MultifdParser::ReadHello(FieldReader* in) {
  const uint32_t magic = in->Be32();
  const uint32_t version = in->Be32();
  if (in->complete() && (magic != kMultifdMagic || version != kMultifdVersion)) {
    return BecomeOpaque("the connection does not begin with a multifd header");
  }
  Token token;
  token.kind = TokenKind::kMultifdHello;
  token.text = in->Text(kUuidBytes + 1 + kHelloUnusedBytes);
  if (!in->complete()) return 0;
  token.value = static_cast<uint8_t>(token.text[kUuidBytes]);
  greeted_ = true;
  return Emit(token, in->used());
}

size_t MultifdParser::Read(const uint8_t* bytes, size_t count) {
  FieldReader in(bytes, count);
  if (!greeted_) return ReadHello(&in);
  const uint32_t magic = in.Be32();
  const uint32_t version = in.Be32();
  const uint32_t flags = in.Be32();
  if (!in.complete()) return 0;
  if (magic != kMultifdMagic || version != kMultifdVersion) {
    return BecomeOpaque("a multifd packet has the wrong magic number or version");
  }
  if (flags == kMultifdDeviceState) return ReadState(flags, &in);
  if ((flags & ~(kMultifdSync | kFlagsMethod)) != 0)
    return BecomeOpaque("a multifd packet has unknown flags");
  Token token;
  token.kind = TokenKind::kMultifdPacket;
  token.flags = flags;
  token.pages_allocated = in.Be32();
  token.normal_pages = in.Be32();
  token.next_bytes = in.Be32();
  token.value = in.Be64();
  token.zero_pages = in.Be32();
  if (!in.complete()) return 0;
  const uint64_t pages = uint64_t{token.normal_pages} + token.zero_pages;
  if (token.pages_allocated > kMultifdPagesMax || pages > token.pages_allocated) {
    return BecomeOpaque("a multifd packet has an invalid page count");
  }
  // The offset array has a fixed size, even in a sync packet that carries no pages.
  token.text = in.Text(kMultifdUnusedBytes + kMultifdBlockNameBytes + kMultifdPagesMax * 8);
  if (!in.complete()) return 0;
  if (token.normal_pages > 0) {
    const bool compressed = (flags & kFlagsMethod) != 0;
    const uint64_t raw_bytes = uint64_t{token.normal_pages} * kTargetPageBytes;
    token.payload_bytes = compressed ? token.next_bytes : raw_bytes;
    if (token.payload_bytes > kPayloadBytesMax)
      return BecomeOpaque("a multifd packet's payload is too large");
  }
  return Emit(token, in.used());
}

size_t MultifdParser::ReadState(uint32_t flags, FieldReader* in) {
  Token token;
  token.kind = TokenKind::kMultifdState;
  token.flags = flags;
  token.text = in->Text(kMultifdBlockNameBytes);
  token.instance = in->Be32();
  token.next_bytes = in->Be32();
  if (!in->complete()) return 0;
  token.payload_bytes = token.next_bytes;
  if (token.payload_bytes > kStateBytesMax)
    return BecomeOpaque("a multifd device state packet is too large");
  return Emit(token, in->used());
}

}  // namespace dwcp::qemu
