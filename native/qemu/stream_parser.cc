#include "qemu/stream_parser.h"

#include "qemu/side_sections.h"
#include "qemu/stream_format.h"

namespace dwcp::qemu {
namespace {

// A limit of this parser, not of QEMU. Real machine types and capabilities have short names.
constexpr uint32_t kNameBytesMax = 255;
constexpr uint32_t kCapabilitiesMax = 64;
constexpr uint32_t kPageBits = 12;
constexpr uint32_t kXbzrleBytesMax = kTargetPageBytes;
constexpr uint32_t kCompressedBytesMax = 2 * kTargetPageBytes;
constexpr char kUnknownSection[] = "the migration stream has a non-RAM section of unknown length";

Token ReadSectionHeader(FieldReader* in) {
  Token token;
  token.kind = TokenKind::kSectionStart;
  token.section = in->Be32();
  token.text = in->Str8();
  token.instance = in->Be32();
  token.version = in->Be32();
  return token;
}

}  // namespace

size_t StreamParser::EnterState(State state, Token& token, const FieldReader& in) {
  if (!in.complete()) return 0;
  state_ = state;
  return Emit(token, in.used());
}

size_t StreamParser::PassSideBytes(State next, const FieldReader& in, uint64_t payload_bytes) {
  Token token;
  token.kind = TokenKind::kSideSection;
  token.text = in.UsedBytes();
  token.payload_bytes = payload_bytes;
  return EnterState(next, token, in);
}

size_t StreamParser::Read(const uint8_t* bytes, size_t count) {
  FieldReader in(bytes, count);
  switch (state_) {
    case State::kHeader:
      return ReadHeader(&in);
    case State::kConfiguration:
      if (bytes[0] == kTypeConfiguration) return ReadConfiguration(&in);
      break;
    case State::kSubsection:
      if (bytes[0] == kTypeSubsection) return ReadSubsection(&in);
      break;
    case State::kPageBits:
      return ReadPageBits(&in);
    case State::kCapabilityCount:
      return ReadCapabilityCount(&in);
    case State::kCapability:
      return ReadCapability(&in);
    case State::kUuid: {
      Token token;
      token.kind = TokenKind::kUuid;
      in.Take(16);
      token.text = std::string(bytes, bytes + in.used());
      return EnterState(State::kSubsection, token, in);
    }
    case State::kSection:
      break;
    case State::kRecord:
      return ReadRecord(&in);
    case State::kBlock:
      return ReadBlock(&in);
    case State::kGuestAddress:
      return ReadGuestAddress(&in);
    case State::kFooter:
      return ReadFooter(&in);
    case State::kBitmapRecord:
      return ReadBitmapRecord(&in);
    case State::kSideFooter:
      return ReadSideFooter(&in);
  }
  return ReadSection(&in);
}

size_t StreamParser::ReadHeader(FieldReader* in) {
  const uint32_t magic = in->Be32();
  Token token;
  token.kind = TokenKind::kFileHeader;
  token.value = in->Be32();
  if (!in->complete()) return 0;
  if (magic != kFileMagic)
    return BecomeOpaque("the data does not begin with QEMU's migration header");
  if (token.value != kFileVersion)
    return BecomeOpaque("the migration stream has an unsupported version");
  return EnterState(State::kConfiguration, token, *in);
}

size_t StreamParser::ReadConfiguration(FieldReader* in) {
  in->U8();
  const uint32_t length = in->Be32();
  if (in->complete() && length > kNameBytesMax) {
    return BecomeOpaque("the machine type's name is too long");
  }
  Token token;
  token.kind = TokenKind::kConfiguration;
  token.text = in->Text(length);
  return EnterState(State::kSubsection, token, *in);
}

size_t StreamParser::ReadSubsection(FieldReader* in) {
  in->U8();
  Token token;
  token.kind = TokenKind::kSubsection;
  token.text = in->Str8();
  token.value = in->Be32();
  if (!in->complete()) return 0;
  if (token.text == "configuration/target-page-bits")
    return EnterState(State::kPageBits, token, *in);
  if (token.text == "configuration/capabilities") {
    return EnterState(State::kCapabilityCount, token, *in);
  }
  if (token.text == "configuration/uuid") return EnterState(State::kUuid, token, *in);
  return BecomeOpaque("the migration stream has an unknown configuration subsection");
}

size_t StreamParser::ReadPageBits(FieldReader* in) {
  Token token;
  token.kind = TokenKind::kWord;
  token.value = in->Be32();
  if (in->complete() && token.value != kPageBits)
    return BecomeOpaque("the VM's page size is not 4 KiB");
  return EnterState(State::kSubsection, token, *in);
}

size_t StreamParser::ReadCapabilityCount(FieldReader* in) {
  Token token;
  token.kind = TokenKind::kWord;
  token.value = in->Be32();
  if (!in->complete()) return 0;
  if (token.value > kCapabilitiesMax)
    return BecomeOpaque("the migration stream lists too many capabilities");
  capabilities_left_ = static_cast<uint32_t>(token.value);
  return EnterState(capabilities_left_ == 0 ? State::kSubsection : State::kCapability, token, *in);
}

size_t StreamParser::ReadCapability(FieldReader* in) {
  Token token;
  token.kind = TokenKind::kName;
  token.text = in->Str8();
  if (!in->complete()) return 0;
  if (token.text == "x-ignore-shared") {
    shares_memory_ = true;
  } else {
    // mapped-ram lays pages out in a file. Newer capabilities are unknown to this parser.
    return BecomeOpaque("the migration stream uses an unsupported capability");
  }
  capabilities_left_--;
  return EnterState(capabilities_left_ == 0 ? State::kSubsection : State::kCapability, token, *in);
}

size_t StreamParser::ReadSection(FieldReader* in) {
  state_ = State::kSection;
  const uint8_t type = in->U8();
  if (ram_ended_ && type != kTypeCommand) return BecomeOpaque("device state, which is not parsed");
  switch (type) {
    case kTypeCommand:
      return ReadCommand(in);
    case kTypeSectionStart:
      return ReadSectionStart(in);
    case kTypeSectionPart:
      return ReadSectionRest(in, TokenKind::kSectionPart);
    case kTypeSectionEnd:
      return ReadSectionRest(in, TokenKind::kSectionEnd);
    case kTypeSectionFull:
      return ReadEarlyDevice(in);
    default:
      return BecomeOpaque(kUnknownSection);
  }
}

size_t StreamParser::ReadCommand(FieldReader* in) {
  Token token;
  token.kind = TokenKind::kCommand;
  token.value = in->Be16();
  token.payload_bytes = in->Be16();
  if (!in->complete()) return 0;
  // Post-copy commands change how the stream is read, and may add fields to the list of blocks.
  // For dirty bitmaps QEMU sends an advice without data, which says nothing of the RAM.
  const bool accepts_advice = reads_until_postcopy_ || token.payload_bytes == 0;
  const bool known = token.value == kCommandOpenReturnPath || token.value == kCommandPing ||
                     token.value == kCommandSwitchoverStart ||
                     (token.value == kCommandPostcopyAdvise && accepts_advice);
  if (!known)
    return BecomeOpaque(
        "the migration stream has an unsupported command, such as one for post-copy");
  return EnterState(State::kSection, token, *in);
}

size_t StreamParser::ReadSectionStart(FieldReader* in) {
  Token token = ReadSectionHeader(in);
  if (!in->complete()) return 0;
  if (IsBitmapSection(token) && ram_started_ && token.section != ram_section_) {
    bitmap_section_ = open_side_section_ = token.section;
    return PassSideBytes(State::kBitmapRecord, *in);
  }
  const bool is_ram = token.text == "ram" && token.instance == 0 && token.version == kRamVersion;
  if (!is_ram || ram_started_) return BecomeOpaque(kUnknownSection);
  ram_started_ = true;
  ram_section_ = token.section;
  return EnterState(State::kRecord, token, *in);
}

size_t StreamParser::ReadSectionRest(FieldReader* in, TokenKind kind) {
  Token token;
  token.kind = kind;
  token.section = in->Be32();
  if (!in->complete()) return 0;
  if (kind == TokenKind::kSectionPart && token.section == bitmap_section_) {
    open_side_section_ = token.section;
    return PassSideBytes(State::kBitmapRecord, *in);
  }
  if (!ram_started_ || token.section != ram_section_) {
    return BecomeOpaque("the migration stream continues a section that is not open");
  }
  ram_ending_ = kind == TokenKind::kSectionEnd;
  return EnterState(State::kRecord, token, *in);
}

size_t StreamParser::ReadEarlyDevice(FieldReader* in) {
  const Token header = ReadSectionHeader(in);
  if (!in->complete()) return 0;
  if (!IsVirtioMemSection(header)) return BecomeOpaque(kUnknownSection);
  const std::optional<uint64_t> bitmap_bytes = SkipVirtioMemFields(in);
  if (!in->complete()) return 0;
  if (!bitmap_bytes) return BecomeOpaque(kUnknownSection);
  has_virtio_mem_ = true;
  open_side_section_ = header.section;
  return PassSideBytes(State::kSideFooter, *in, *bitmap_bytes);
}

size_t StreamParser::ReadBitmapRecord(FieldReader* in) {
  const BitmapRecord record = SkipBitmapRecord(in);
  if (record == BitmapRecord::kUnknown) return BecomeOpaque(kUnknownSection);
  const bool ends = record == BitmapRecord::kEndOfRecords;
  return PassSideBytes(ends ? State::kSideFooter : State::kBitmapRecord, *in);
}

size_t StreamParser::ReadSideFooter(FieldReader* in) {
  const uint8_t type = in->U8();
  const uint32_t section = in->Be32();
  if (!in->complete()) return 0;
  if (type != kTypeFooter || section != open_side_section_) return BecomeOpaque(kUnknownSection);
  return PassSideBytes(State::kSection, *in);
}

size_t StreamParser::ReadRecord(FieldReader* in) {
  const uint64_t word = in->Be64();
  if (!in->complete()) return 0;
  const uint32_t flags = word & (kTargetPageBytes - 1);
  const uint64_t offset = word - flags;
  if (flags == kFlagRamSize) return ReadRamSize(offset, in);
  if (flags == kFlagEndOfRecords || flags == kFlagMultifdFlush) {
    if (offset != 0) return BecomeOpaque("a RAM marker record has a non-zero address");
    Token token;
    const bool ends = flags == kFlagEndOfRecords;
    token.kind = ends ? TokenKind::kEndOfRecords : TokenKind::kMultifdFlush;
    return EnterState(ends ? State::kFooter : State::kRecord, token, *in);
  }
  return ReadPageRecord(flags, offset, in);
}

size_t StreamParser::ReadRamSize(uint64_t total, FieldReader* in) {
  if (blocks_listed_ || total == 0 || total > kRamBytesMax) {
    return BecomeOpaque("the migration stream has an invalid RAM size record");
  }
  blocks_listed_ = true;
  unlisted_bytes_ = total;
  Token token;
  token.kind = TokenKind::kRamSize;
  token.value = total;
  return EnterState(State::kBlock, token, *in);
}

size_t StreamParser::ReadBlock(FieldReader* in) {
  Token token;
  token.kind = TokenKind::kRamBlock;
  token.text = in->Str8();
  token.value = in->Be64();
  if (!in->complete()) return 0;
  token.block = static_cast<uint32_t>(blocks_.size());
  for (const RamBlock& block : blocks_) {
    if (block.name == token.text) return BecomeOpaque("a RAM block is listed twice");
  }
  const bool possible = blocks_.size() < kRamBlocksMax && token.value > 0 &&
                        token.value % kTargetPageBytes == 0 && token.value <= unlisted_bytes_;
  if (!possible)
    return BecomeOpaque("a RAM block has an invalid size, or there are too many blocks");
  blocks_.push_back({token.text, token.value});
  unlisted_bytes_ -= token.value;
  if (shares_memory_) return EnterState(State::kGuestAddress, token, *in);
  return EnterState(unlisted_bytes_ == 0 ? State::kRecord : State::kBlock, token, *in);
}

size_t StreamParser::ReadGuestAddress(FieldReader* in) {
  Token token;
  token.kind = TokenKind::kGuestAddress;
  token.value = in->Be64();
  return EnterState(unlisted_bytes_ == 0 ? State::kRecord : State::kBlock, token, *in);
}

size_t StreamParser::ReadPageRecord(uint32_t flags, uint64_t offset, FieldReader* in) {
  Token token;
  switch (flags & ~kFlagContinue) {
    case kFlagZero:
      token.kind = TokenKind::kZero;
      break;
    case kFlagPage:
      token.kind = TokenKind::kPage;
      token.payload_bytes = kTargetPageBytes;
      break;
    case kFlagXbzrle:
      token.kind = TokenKind::kXbzrle;
      break;
    case kFlagCompressed:
      token.kind = TokenKind::kCompressed;
      break;
    default:
      return BecomeOpaque("the RAM section has an unknown record type");
  }
  token.names_block = (flags & kFlagContinue) == 0;
  token.offset = offset;
  int block = current_block_;
  if (token.names_block) {
    const std::string name = in->Str8();
    if (!in->complete()) return 0;
    block = -1;
    for (size_t i = 0; i < blocks_.size() && block < 0; i++) {
      if (blocks_[i].name == name) block = static_cast<int>(i);
    }
  }
  if (block < 0 || offset >= blocks_[block].bytes) {
    return BecomeOpaque("a page is outside every RAM block");
  }
  token.block = static_cast<uint32_t>(block);
  if (token.kind == TokenKind::kZero) token.fill = in->U8();
  if (token.kind == TokenKind::kXbzrle) {
    const uint8_t encoding = in->U8();
    token.payload_bytes = in->Be16();
    if (!in->complete()) return 0;
    if (encoding != 1 || token.payload_bytes > kXbzrleBytesMax) {
      return BecomeOpaque("an XBZRLE record is invalid");
    }
  }
  if (token.kind == TokenKind::kCompressed) {
    token.payload_bytes = in->Be32();
    if (in->complete() && token.payload_bytes > kCompressedBytesMax) {
      return BecomeOpaque("a compressed page is too large");
    }
  }
  if (!in->complete()) return 0;
  current_block_ = block;
  return EnterState(State::kRecord, token, *in);
}

size_t StreamParser::ReadFooter(FieldReader* in) {
  const uint8_t type = in->U8();
  Token token;
  token.kind = TokenKind::kFooter;
  token.section = in->Be32();
  if (!in->complete()) return 0;
  if (type != kTypeFooter || token.section != ram_section_ || !blocks_listed_) {
    return BecomeOpaque("the RAM section has an invalid footer");
  }
  ram_ended_ = ram_ending_;
  return EnterState(State::kSection, token, *in);
}

}  // namespace dwcp::qemu
