// A delta carries the cells of a page that have changed (see memory/page_grid.h). Its record is the
// new page's digest, a mask of rows, a mask of columns, and then each cell where these cross.
#pragma once
#include <cstddef>
#include <cstdint>
#include <optional>

#include "engine/frame.h"
#include "memory/page_digester.h"

namespace dwcp {

// The cells that lie in one of these rows and in one of these columns.
struct ChangedCells {
  static ChangedCells Between(const GridHashes& before, const GridHashes& after);
  bool empty() const { return rows == 0 && columns == 0; }
  size_t bytes() const;

  uint16_t rows, columns;
};

// Returns the record's length. Precondition: the cells take at most kDeltaBytesMax, and `out` does
// not overlap `page`.
size_t WriteDelta(uint8_t* out, const uint8_t* page, PageDigest digest, ChangedCells cells);

// A checked record of kind kDelta. It points into the payload.
class DeltaRecord {
 public:
  // Returns nothing unless the `bytes` at `record` begin with a well-formed record.
  static std::optional<DeltaRecord> Read(const uint8_t* record, size_t bytes);

  size_t bytes() const { return bytes_; }
  // Turns the page's previous version into the new one. Returns the digest that it must then have,
  // which is the only proof that `page` was that version.
  PageDigest ApplyTo(uint8_t* page) const;

 private:
  DeltaRecord(const uint8_t* record, size_t bytes) : record_(record), bytes_(bytes) {}

  const uint8_t* record_;
  size_t bytes_;
};

}  // namespace dwcp
