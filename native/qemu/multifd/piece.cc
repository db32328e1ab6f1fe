#include "qemu/multifd/piece.h"

#include <algorithm>

#include "qemu/stream_format.h"
#include "qemu/token_reader.h"

namespace dwcp::qemu {
namespace {

constexpr size_t kPiecePagesMax = PageQueue::kBufferBytes / kTargetPageBytes;

struct ListedPage {
  uint64_t offset;
  uint32_t index;  // the pages with data come first
};

// QEMU shuffles a packet's pages as it sorts the zero pages out.
std::vector<ListedPage> ReadSortedPages(FieldReader* in, uint32_t count) {
  std::vector<ListedPage> pages;
  for (uint32_t index = 0; index < count; index++) pages.push_back({in->Be64(), index});
  std::sort(pages.begin(), pages.end(),
            [](const ListedPage& a, const ListedPage& b) { return a.offset < b.offset; });
  return pages;
}

// The kernel copies one long part faster than many short ones.
std::vector<iovec> JoinNeighbours(const std::vector<uint8_t*>& pages) {
  std::vector<iovec> parts;
  for (uint8_t* page : pages) {
    const bool follows =
        !parts.empty() &&
        static_cast<uint8_t*>(parts.back().iov_base) + parts.back().iov_len == page;
    if (!follows) parts.push_back({page, 0});
    parts.back().iov_len += kTargetPageBytes;
  }
  return parts;
}

}  // namespace

std::optional<PacketPlan> PlanPacket(const Token& packet,
                                     const std::function<PageQueue::Buffer()>& take_buffer) {
  if ((packet.flags & ~kMultifdSync) != 0) return std::nullopt;
  // The parser has checked the counts, and that the text has room for all offsets.
  FieldReader in(reinterpret_cast<const uint8_t*>(packet.text.data()), packet.text.size());
  in.Take(kMultifdUnusedBytes);
  const std::string block = in.Text(kMultifdBlockNameBytes).c_str();
  PacketPlan plan;
  std::vector<uint8_t*> places(packet.normal_pages);
  for (const ListedPage& page : ReadSortedPages(&in, packet.normal_pages + packet.zero_pages)) {
    if (plan.pieces.empty() || plan.pieces.back().data_pages == kPiecePagesMax)
      plan.pieces.emplace_back().block = block;
    Piece& piece = plan.pieces.back();
    uint8_t* place = nullptr;
    if (page.index < packet.normal_pages) {
      if (piece.buffer == nullptr) piece.buffer = take_buffer();
      place = places[page.index] = piece.buffer.get() + piece.data_pages++ * kTargetPageBytes;
    }
    piece.pages.push_back({page.offset, place});
  }
  if ((packet.flags & kMultifdSync) != 0) plan.pieces.emplace_back();
  plan.payload = JoinNeighbours(places);
  return plan;
}

}  // namespace dwcp::qemu
