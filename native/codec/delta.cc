#include "codec/delta.h"

#include <cstring>

namespace dwcp {
namespace {

static_assert(sizeof(PageDigest) + sizeof(ChangedCells) == kDeltaHeaderBytes, "the wire format");

ChangedCells CellsOf(const uint8_t* record) {
  ChangedCells cells;
  std::memcpy(&cells, record + sizeof(PageDigest), sizeof cells);
  return cells;
}

// Calls `visit` with each cell's offset in the page and in the record.
template <typename Visit>
void ForEachCell(ChangedCells cells, Visit visit) {
  size_t in_record = kDeltaHeaderBytes;
  for (uint32_t rows = cells.rows; rows != 0; rows &= rows - 1) {
    for (uint32_t columns = cells.columns; columns != 0; columns &= columns - 1) {
      visit((__builtin_ctz(rows) * kGridSide + __builtin_ctz(columns)) * kCellBytes, in_record);
      in_record += kCellBytes;
    }
  }
}

// Returns 0 for a malformed record.
size_t DeltaLength(const uint8_t* record, size_t bytes) {
  if (bytes < kDeltaHeaderBytes) return 0;
  const size_t cell_bytes = CellsOf(record).bytes();
  if (cell_bytes > kDeltaBytesMax || cell_bytes > bytes - kDeltaHeaderBytes) return 0;
  return kDeltaHeaderBytes + cell_bytes;
}

}  // namespace

ChangedCells ChangedCells::Between(const GridHashes& before, const GridHashes& after) {
  ChangedCells cells{};
  for (size_t i = 0; i < kGridSide; i++) {
    if (before.rows[i] != after.rows[i]) cells.rows |= 1 << i;
    if (before.columns[i] != after.columns[i]) cells.columns |= 1 << i;
  }
  return cells;
}

size_t ChangedCells::bytes() const {
  return kCellBytes * __builtin_popcount(rows) * __builtin_popcount(columns);
}

size_t WriteDelta(uint8_t* out, const uint8_t* page, PageDigest digest, ChangedCells cells) {
  std::memcpy(out, &digest, sizeof digest);
  std::memcpy(out + sizeof digest, &cells, sizeof cells);
  ForEachCell(cells, [&](size_t in_page, size_t in_record) {
    std::memcpy(out + in_record, page + in_page, kCellBytes);
  });
  return kDeltaHeaderBytes + cells.bytes();
}

std::optional<DeltaRecord> DeltaRecord::Read(const uint8_t* record, size_t bytes) {
  const size_t length = DeltaLength(record, bytes);
  if (length == 0) return std::nullopt;
  return DeltaRecord(record, length);
}

PageDigest DeltaRecord::ApplyTo(uint8_t* page) const {
  ForEachCell(CellsOf(record_), [&](size_t in_page, size_t in_record) {
    std::memcpy(page + in_page, record_ + in_record, kCellBytes);
  });
  PageDigest digest;
  std::memcpy(&digest, record_, sizeof digest);
  return digest;
}

}  // namespace dwcp
