// Reads and writes whole pages of a region, whether it is mapped memory or a PageFile.
#include <cstring>

#include "memory/page_kernels.h"
#include "memory/region.h"

namespace dwcp {

void Region::Read(uint64_t page, uint8_t* to) {
  if (!mapped()) return Note(file_->Read(page, to));
  std::memcpy(to, this->page(page), kPageBytes);
}

void Region::Write(uint64_t page, const uint8_t* bytes) {
  if (!mapped()) return Note(file_->Write(page, bytes));
  CopyPage(this->page(page), bytes);
}

void Region::Clear(uint64_t page) {
  if (!mapped()) return Note(file_->Clear(page));
  if (!IsZeroPage(this->page(page))) std::memset(this->page(page), 0, kPageBytes);
}

void Region::Note(int error) {
  int none = 0;
  if (error != 0) error_.compare_exchange_strong(none, error);
}

}  // namespace dwcp
