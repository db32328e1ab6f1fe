// The tokens of QEMU's migration stream. A token has a few fields and may be followed by a payload.
// Serializing the tokens reproduces the stream byte for byte.
#pragma once
#include <cstddef>
#include <cstdint>
#include <string>

namespace dwcp::qemu {

constexpr uint32_t kTargetPageBytes = 4096;

enum class TokenKind : uint8_t {
  kFileHeader,     // value: the version
  kConfiguration,  // text: the machine type
  kSubsection,     // text: its name; value: its version
  kWord,           // value: a be32 of a subsection
  kName,           // text: a name of a subsection
  kUuid,           // text: its 16 bytes
  kCommand,        // value: the command number; its data follows
  kSectionStart,   // section, text, instance, version
  kSectionPart,    // section
  kSectionEnd,     // section
  kFooter,         // section
  kRamSize,        // value: the total size of all blocks
  kRamBlock,       // text: its name; value: its size; block: its index
  kGuestAddress,   // value: the previous block's guest address (with x-ignore-shared)
  kZero,           // block, offset, names_block, fill: a page that has this byte everywhere
  kPage,           // block, offset, names_block; the page follows
  kXbzrle,         // block, offset, names_block; the delta follows
  kCompressed,     // block, offset, names_block; zlib follows
  kSideSection,    // text: unchanged bytes of a section that is not the RAM's; more may follow
  kEndOfRecords,
  kMultifdFlush,
  kMultifdHello,  // value: the channel; text: uuid and unused bytes
  // A multifd packet, followed by its pages. `value` is the packet's number. Its header is split
  // into `flags`, the three page counts, and the remaining bytes in `text`.
  kMultifdPacket,
  kMultifdState,  // flags; text: the device; instance; its state follows
  kOpaque,        // the rest of the connection is not parsed; text says why
};

struct Token {
  TokenKind kind{};
  uint64_t value = 0;
  uint32_t section = 0;
  uint32_t instance = 0;
  uint32_t version = 0;
  uint32_t block = 0;
  uint64_t offset = 0;       // of a page in its block
  bool names_block = false;  // the record repeats its block's name
  uint8_t fill = 0;
  uint32_t flags = 0;
  uint32_t pages_allocated = 0;
  uint32_t normal_pages = 0;
  uint32_t zero_pages = 0;
  uint32_t next_bytes = 0;  // a multifd packet's next_packet_size, which may be stale
  // Bytes that follow this token. A kOpaque token covers the rest of the connection.
  uint64_t payload_bytes = 0;
  std::string text;
};

class TokenSink {
 public:
  virtual ~TokenSink() = default;
  virtual void OnToken(const Token& token) = 0;
  // The payload of the last token, in any number of pieces.
  virtual void OnBytes(const uint8_t* bytes, size_t count) = 0;
};

}  // namespace dwcp::qemu
