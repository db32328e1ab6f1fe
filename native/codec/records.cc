#include "codec/records.h"

#include <cstring>

#include "memory/region.h"

namespace dwcp {

void WriteCopy(uint8_t* out, const CopyRecord& copy) {
  std::memcpy(out, &copy.page, sizeof copy.page);
  std::memcpy(out + 4, &copy.digest, sizeof copy.digest);
}

CopyRecord ReadCopy(const uint8_t* record) {
  CopyRecord copy;
  std::memcpy(&copy.page, record, sizeof copy.page);
  std::memcpy(&copy.digest, record + 4, sizeof copy.digest);
  return copy;
}

bool CheckRecords(const MapEntry* map, uint32_t entries, const uint8_t* payload, size_t bytes,
                  std::vector<uint32_t>* whole_pages) {
  if (whole_pages != nullptr) whole_pages->clear();
  size_t left = bytes;
  const auto skip = [&](uint64_t count) {
    if (left < count) return false;
    left -= count;
    payload += count;
    return true;
  };
  for (uint32_t i = 0; i < entries; i++) {
    const uint64_t count = map[i].count();
    for (uint64_t page = 0; map[i].kind() == EntryKind::kWhole && page < count; page++) {
      if (whole_pages != nullptr) whole_pages->push_back(static_cast<uint32_t>(bytes - left));
      if (!skip(kPageBytes)) return false;
    }
    if (map[i].kind() == EntryKind::kKnown && !skip(count * kKnownBytes)) return false;
    if (map[i].kind() == EntryKind::kCopy && !skip(count * kCopyBytes)) return false;
    if (map[i].kind() != EntryKind::kDelta) continue;
    for (uint64_t page = 0; page < count; page++) {
      const std::optional<DeltaRecord> delta = DeltaRecord::Read(payload, left);
      if (!delta) return false;
      skip(delta->bytes());
    }
  }
  return left == 0;
}

}  // namespace dwcp
