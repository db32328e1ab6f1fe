// The payload of a page chunk before the codec: one record per page, in the order of the map.
#pragma once
#include <cstddef>
#include <cstdint>
#include <vector>

#include "codec/content.h"
#include "codec/delta.h"
#include "engine/frame.h"
#include "memory/page_digester.h"

namespace dwcp {

struct CopyRecord {
  uint32_t page;  // unchecked: a hostile peer may send any value
  PageDigest digest;
};
void WriteCopy(uint8_t* out, const CopyRecord& copy);
CopyRecord ReadCopy(const uint8_t* record);

// Checks that every record is complete, every delta stays inside its page, and no bytes are left
// over. `whole_pages` gets the offset of each whole page. Precondition: CheckMap accepted the map.
bool CheckRecords(const MapEntry* map, uint32_t entries, const uint8_t* payload, size_t bytes,
                  std::vector<uint32_t>* whole_pages = nullptr);

}  // namespace dwcp
