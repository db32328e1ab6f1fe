// Measures the two kinds of section that QEMU writes between those of the RAM. They have no length
// field, so the parser needs their layout to get past them.
#pragma once
#include <optional>
#include <string_view>

#include "qemu/token_reader.h"

namespace dwcp::qemu {

inline bool IsBitmapSection(const Token& header) {
  return header.text == "dirty-bitmap" && header.version == 1;
}

enum class BitmapRecord { kStart, kEndOfRecords, kUnknown };

// Before the end of the RAM, QEMU only announces the dirty bitmaps. Their bits follow it.
inline BitmapRecord SkipBitmapRecord(FieldReader* in) {
  constexpr uint8_t kEnd = 0x01, kNamesBitmap = 0x04, kNamesNode = 0x08, kStart = 0x10;
  const uint8_t flags = in->U8();
  if (flags == kEnd) return BitmapRecord::kEndOfRecords;
  if ((flags & ~(kNamesBitmap | kNamesNode)) != kStart) return BitmapRecord::kUnknown;
  if ((flags & kNamesNode) != 0) in->Str8();
  if ((flags & kNamesBitmap) != 0) in->Str8();
  in->Be32();  // granularity
  in->U8();    // whether it is enabled and persistent
  return BitmapRecord::kStart;
}

// The name begins with the device's address.
inline bool IsVirtioMemSection(const Token& header) {
  const std::string_view name = header.text;
  return name.substr(name.rfind('/') + 1) == "virtio-mem-device-early" && header.version == 1;
}

// Returns the size of the bitmap of plugged blocks that follows the fields, if that is plausible.
inline std::optional<uint64_t> SkipVirtioMemFields(FieldReader* in) {
  // 16 TiB in the smallest blocks, of 1 MiB. The source buffers the section.
  constexpr uint64_t kBlocksMax = 1 << 24;
  in->Be64();  // guest address
  const uint64_t region_bytes = in->Be64();
  const uint64_t block_bytes = in->Be64();
  in->Be32();  // NUMA node
  in->Be64();  // plugged bytes
  if (block_bytes == 0 || region_bytes / block_bytes > kBlocksMax) return std::nullopt;
  return (region_bytes / block_bytes + 63) / 64 * sizeof(uint64_t);
}

}  // namespace dwcp::qemu
