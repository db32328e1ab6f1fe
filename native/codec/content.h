// The seam of a content cache: at the receiver a store of page contents by strong hash, at the
// sender a guess at what that store holds.
#pragma once
#include <array>
#include <cstdint>

#include "engine/frame.h"
#include "memory/page_kernels.h"

namespace dwcp {

// A hash keyed per tenant. The implementation of the two sides chooses the algorithm.
using ContentHash = std::array<uint8_t, kKnownBytes>;

// Receiver's side. Called on I/O threads, several at once, without any lock of the engine.
class ContentSource {
 public:
  virtual ~ContentSource() = default;
  // Writes the page with this hash to `out` (4096 bytes, aligned to 64). A store that can rot must
  // check the hash first. Returns false for a missing page; `out` is then ignored.
  virtual bool Read(const ContentHash& hash, uint8_t* out) = 0;
};

// Sender's side. Called on encode workers, several at once, without any lock of the engine.
class ContentFilter {
 public:
  virtual ~ContentFilter() = default;
  // Returns true and sets `hash` if the peer probably holds this page. Look up the cheap `CRC`
  // first and hash only candidates. A false positive costs a round trip and 32 bytes, never a wrong
  // page.
  virtual bool Holds(const uint8_t* bytes, PageCrc crc, ContentHash* hash) = 0;
  // The peer refused a page that was named by hash: a filter that is wrong too often should stop.
  virtual void Refused() = 0;
};

}  // namespace dwcp
