// Reads and writes whole pages of a region, whether it is mapped memory or a PageFile.
#include <cstring>

#include "memory/page_kernels.h"
#include "memory/region.h"

namespace dwcp {

void Region::Read(uint64_t page, uint8_t* to) {
  if (!mapped()) return RecordError(file_->Read(page, to));
  std::memcpy(to, this->page(page), kPageBytes);
}

void Region::Write(uint64_t first, uint64_t count, const uint8_t* bytes) {
  if (!mapped()) return RecordError(file_->Write(first, count, bytes));
  for (uint64_t i = 0; i < count; i++) CopyPage(page(first + i), bytes + i * kPageBytes);
}

void Region::Clear(uint64_t first, uint64_t count) {
  if (!mapped()) return RecordError(file_->Clear(first, count));
  for (uint64_t index = first; index < first + count; index++) {
    if (!IsZeroPage(page(index))) std::memset(page(index), 0, kPageBytes);
  }
}

void Region::RecordError(int error) {
  int none = 0;
  if (error != 0) error_.compare_exchange_strong(none, error);
}

}  // namespace dwcp
