// The codec's interfaces to a content cache. The receiver looks pages up by strong hash, and the
// sender estimates which pages the receiver has.
#pragma once
#include <array>
#include <cstdint>

#include "engine/frame.h"
#include "memory/page_kernels.h"

namespace dwcp {

// The hash that identifies a page's content in a cache. Its key is shared by one tenant's hosts,
// and the cache implementation chooses the algorithm.
using ContentHash = std::array<uint8_t, kKnownBytes>;

struct PageWithCrc {
  uint32_t page;
  PageCrc crc;
};

// Looks up a page by its hash, at the receiver. Several I/O threads may call it at once, without
// holding the engine's lock.
class ContentSource {
 public:
  virtual ~ContentSource() = default;
  // Writes the page with this hash to `out` (4096 bytes, aligned to 64). A store whose data can be
  // corrupted must verify the hash. Returns false for a missing page; `out` is then ignored.
  virtual bool Read(const ContentHash& hash, uint8_t* out) = 0;
};

// Tells the sender which pages the receiver probably has cached. Several encoder threads may call
// it at once, without holding the engine's lock.
class ContentFilter {
 public:
  virtual ~ContentFilter() = default;
  // Returns true and sets `hash` if the peer probably holds this page. Look up the cheap `CRC`
  // first and hash only candidates. A false positive costs a round trip and 32 bytes, never a wrong
  // page.
  virtual bool Holds(const uint8_t* bytes, PageCrc crc, ContentHash* hash) = 0;
  // Called when the peer lacked a page that was sent by hash. A filter that is wrong too often
  // should stop matching.
  virtual void Refused() = 0;
};

}  // namespace dwcp
