// The index file of a cache segment: a header, then one entry per page, in order. In a damaged
// file, entries with a bad CRC are skipped and the others are still used.
#pragma once
#include <array>
#include <cstddef>
#include <cstdint>
#include <vector>

#include "cache/content_key.h"

namespace dwcp {

constexpr uint32_t kSegmentVersion = 1;
constexpr size_t kSegmentHeaderBytes = 64;
constexpr size_t kSegmentEntryBytes = 48;
// One segment is 1 GiB of pages at most.
constexpr uint32_t kSegmentPagesMax = 1u << 18;

struct SegmentEntry {
  ContentHash hash;
  uint64_t fingerprint;
};

enum class SegmentState { kReadable, kDamaged, kOtherVersion, kOtherTenant };

void WriteSegmentHeader(uint8_t* out, const ContentKey& key, uint64_t id);
// The entry's CRC covers `slot`, its position in the file, so a misplaced entry fails the check.
void WriteSegmentEntry(uint8_t* out, const SegmentEntry& entry, uint32_t slot);

struct SegmentSlot {
  SegmentEntry entry;
  uint32_t slot;
};
// Parses untrusted bytes from disk. A valid header of another version or tenant is reported as
// such, and not as damage.
SegmentState ReadSegmentIndex(const uint8_t* bytes, size_t size, const ContentKey& key, uint64_t id,
                              std::vector<SegmentSlot>* slots);

}  // namespace dwcp
