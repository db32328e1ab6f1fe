#include "writes/look_ahead.h"

#include <algorithm>

#include "codec/delta.h"

namespace dwcp {
namespace {

constexpr uint64_t kStepPages = 256;

}  // namespace

bool LookAhead::Advance(uint64_t end) {
  end = std::min({end, ram_->page_count(), next_page_ + kStepPages});
  if (next_page_ >= end || entries_.size() + kStepPages > kPagesMax) return false;
  ram_->VisitData(next_page_, end, [&](uint64_t first, uint64_t count, const uint8_t* bytes) {
    for (uint64_t page = first; page < first + count; page++, bytes += kPageBytes) {
      if (!IsZeroPage(bytes)) entries_.push_back({page, hasher_.HashGrid(bytes)});
    }
  });
  next_page_ = end;
  return true;
}

LookAhead::Change LookAhead::Take(uint64_t page, const uint8_t* bytes) {
  next_page_ = std::max(next_page_, page + 1);
  while (!entries_.empty() && entries_.front().page < page) entries_.pop_front();
  if (entries_.empty() || entries_.front().page != page) return Change::kUnknown;
  const auto cells = ChangedCells::Between(entries_.front().hashes, hasher_.HashGrid(bytes));
  entries_.pop_front();
  if (cells.empty()) return Change::kNone;
  return cells.bytes() > kDeltaBytesMax ? Change::kMost : Change::kPart;
}

}  // namespace dwcp
