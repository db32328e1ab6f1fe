// What a multifd channel delivers: pieces of its packets, in the order of their pages.
#pragma once
#include <sys/uio.h>

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "memory/page_queue.h"
#include "qemu/token.h"

namespace dwcp::qemu {

// Ascending pages of one RAM block. A piece without pages is a sync: QEMU puts one on every channel
// when it has been through all RAM, and sends no page twice between two of them.
struct Piece {
  struct Page {
    uint64_t offset;       // not checked against the block yet
    const uint8_t* bytes;  // in `buffer`, or null for a zero page
  };
  bool is_sync() const { return pages.empty(); }

  std::string block;
  std::vector<Page> pages;
  PageQueue::Buffer buffer;  // null if all pages are zero
  size_t data_pages = 0;
};

struct PacketPlan {
  std::vector<Piece> pieces;
  // Where the packet's payload belongs. It fills the pieces' buffers.
  std::vector<iovec> payload;
};

// Takes a packet's header. Returns nothing if its pages are compressed.
std::optional<PacketPlan> PlanPacket(const Token& packet,
                                     const std::function<PageQueue::Buffer()>& take_buffer);

}  // namespace dwcp::qemu
