// What each side of a queue pair tells its peer at connection time: the ring buffer to write into,
// and the number of receives posted for write notifications and credits. Uses no verbs types.
#pragma once
#include <cstdint>
#include <cstring>

namespace dwcp {

struct RingGrant {
  static constexpr uint32_t kMagic = 0x31525744;  // "DWR1"
  static constexpr uint32_t kRingBytesMin = 64 * 1024;
  static constexpr uint32_t kRingBytesMax = 256u << 20;
  static constexpr uint32_t kReceivesMin = 32;
  static constexpr uint32_t kReceivesMax = 1 << 16;

  uint32_t magic = kMagic;
  uint32_t ring_bytes = 0;
  uint64_t address = 0;
  uint32_t key = 0;
  uint32_t receives = 0;

  // The numbers come from the peer and must be checked.
  bool IsSane() const {
    return magic == kMagic && ring_bytes >= kRingBytesMin && ring_bytes <= kRingBytesMax &&
           receives >= kReceivesMin && receives <= kReceivesMax && address + ring_bytes > address;
  }
};
static_assert(sizeof(RingGrant) == 24, "this struct is the wire format");

// A message that tells the sender how much the receiver has freed. The counts are running totals,
// so a newer message replaces all older messages.
struct RingCredit {
  static constexpr uint32_t kMagic = 0x43525744;  // "DWRC"
  uint32_t magic = kMagic;
  uint32_t zero = 0;
  uint64_t taken_bytes = 0;  // bytes read from the ring
  uint64_t receives = 0;     // receives posted
};
static_assert(sizeof(RingCredit) == 24, "this struct is the wire format");

}  // namespace dwcp
