// Finds where QEMU begins another pass over the RAM while much of the last one may be on its way.
// QEMU counts pages as delivered once the relay has read them. If the relay read on, QEMU could
// finish that pass within milliseconds and pause the VM, with the whole backlog still to be sent.
#pragma once
#include <cstdint>
#include <utility>

#include "qemu/token.h"

namespace dwcp::qemu {

class PassTracker {
 public:
  // A drain leaves the link idle for a round trip, which would be downtime if QEMU has paused the
  // VM meanwhile. This is more than QEMU's socket holds, so that can happen only once.
  static constexpr uint64_t kUndrainedPagesMin = 1024;

  void OnPage(const Token& page) {
    const Position position{page.block, page.offset};
    if (position <= last_position_ && undrained_pages_ >= kUndrainedPagesMin) needs_drain_ = true;
    last_position_ = position;
    if (page.kind == TokenKind::kPage) undrained_pages_++;
  }

  void OnDrained() {
    undrained_pages_ = 0;
    needs_drain_ = false;
  }

  bool needs_drain() const { return needs_drain_; }

 private:
  // QEMU goes through the blocks in the order of the stream's list, upwards in each, and then
  // starts over. That is a pass here. QEMU's own count may change a few pages earlier.
  using Position = std::pair<uint32_t, uint64_t>;

  Position last_position_;
  uint64_t undrained_pages_ = 0;
  bool needs_drain_ = false;
};

}  // namespace dwcp::qemu
