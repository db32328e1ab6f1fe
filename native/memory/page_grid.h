// A page as a grid of 16 by 16 cells of 16 bytes. A row is a block of 256 consecutive bytes, and a
// column has one cell of each row. A changed cell changes both its row and its column, so 32 hashes
// locate a small write as exactly as one hash for each of the 256 cells would.
#pragma once
#include <array>
#include <cstddef>
#include <cstdint>

namespace dwcp {

constexpr size_t kGridSide = 16;
constexpr size_t kCellBytes = 16;

struct GridHashes {
  std::array<uint32_t, kGridSide> rows, columns;
};

}  // namespace dwcp
