// Parses the main channel of QEMU's migration stream (versions 7.2 to 10.0): header, configuration,
// commands, the RAM section with its records, and the sections of side_sections.h.
//
// A device section has no length field, so everything from the first device section on is opaque.
// Anything unknown also makes the rest opaque, because the parser never guesses. A caller that has
// not changed anything yet can then pass the whole connection through.
#pragma once
#include <optional>
#include <string>
#include <vector>

#include "qemu/token_reader.h"

namespace dwcp::qemu {

constexpr size_t kRamBlocksMax = 256;
// The largest accepted total size of a VM's RAM blocks.
constexpr uint64_t kRamBytesMax = uint64_t{1} << 44;

struct RamBlock {
  std::string name;
  uint64_t bytes;
};

class StreamParser final : public TokenReader {
 public:
  using TokenReader::TokenReader;
  // Keeps parsing after POSTCOPY_ADVISE, until post-copy actually starts. Only for a caller that
  // forwards every byte unchanged.
  void ReadUntilPostcopy() { reads_until_postcopy_ = true; }
  const std::vector<RamBlock>& blocks() const { return blocks_; }
  uint32_t ram_section() const { return ram_section_; }
  bool has_virtio_mem() const { return has_virtio_mem_; }
  bool is_between_sections() const { return state_ == State::kSection && !is_in_payload(); }
  // Whether the final RAM section and its footer have been read.
  bool ram_ended() const { return ram_ended_; }

 private:
  enum class State : uint8_t {
    kHeader,
    kConfiguration,  // optional
    kSubsection,     // optional
    kPageBits,
    kCapabilityCount,
    kCapability,
    kUuid,
    kSection,
    kRecord,
    kBlock,
    kGuestAddress,
    kFooter,
    kBitmapRecord,
    kSideFooter,
  };
  size_t Read(const uint8_t* bytes, size_t count) override;
  size_t ReadHeader(FieldReader* in);
  size_t ReadConfiguration(FieldReader* in);
  size_t ReadSubsection(FieldReader* in);
  size_t ReadPageBits(FieldReader* in);
  size_t ReadCapabilityCount(FieldReader* in);
  size_t ReadCapability(FieldReader* in);
  size_t ReadSection(FieldReader* in);
  size_t ReadSectionStart(FieldReader* in);
  size_t ReadSectionRest(FieldReader* in, TokenKind kind);
  size_t ReadEarlyDevice(FieldReader* in);
  size_t ReadBitmapRecord(FieldReader* in);
  size_t ReadSideFooter(FieldReader* in);
  size_t ReadCommand(FieldReader* in);
  size_t ReadRecord(FieldReader* in);
  size_t ReadRamSize(uint64_t total, FieldReader* in);
  size_t ReadPageRecord(uint32_t flags, uint64_t offset, FieldReader* in);
  size_t ReadBlock(FieldReader* in);
  size_t ReadGuestAddress(FieldReader* in);
  size_t ReadFooter(FieldReader* in);
  size_t EnterState(State state, Token& token, const FieldReader& in);
  size_t PassSideBytes(State next, const FieldReader& in, uint64_t payload_bytes = 0);

  State state_ = State::kHeader;
  uint32_t capabilities_left_ = 0;
  bool reads_until_postcopy_ = false;
  bool shares_memory_ = false;
  bool has_virtio_mem_ = false;
  bool ram_started_ = false;
  bool ram_ending_ = false;
  bool ram_ended_ = false;
  bool blocks_listed_ = false;
  uint32_t ram_section_ = 0;
  std::optional<uint32_t> bitmap_section_;
  uint32_t open_side_section_ = 0;
  uint64_t unlisted_bytes_ = 0;
  std::vector<RamBlock> blocks_;
  int current_block_ = -1;  // the block of a record without a name
};

}  // namespace dwcp::qemu
