#include "qemu/pages/due_pages.h"

namespace dwcp::qemu {
namespace {

constexpr size_t kSectionPages = 128;
constexpr size_t kSectionZeroPages = 8192;

}  // namespace

void DuePages::Add(const PageSet& pages, const PageSet& zeros, uint64_t end) {
  pages_.Union(pages);
  zeros_.Union(zeros);
  zeros_.Subtract(pages_);
  pages_.RemoveFrom(end);
  zeros_.RemoveFrom(end);
  page_count_ = pages_.Size();
  zero_count_ = zeros_.Size();
}

void DuePages::Add(uint32_t page) {
  if (pages_.Has(page)) return;
  pages_.Add(page);
  page_count_++;
  if (!zeros_.Has(page)) return;
  zeros_.Remove(page);
  zero_count_--;
}

RamPart DuePages::Take() {
  RamPart part;
  // Test the counts first, because finding a set empty would scan its whole bitmap.
  if (zero_count_ > 0) {
    Move(&zeros_, &next_zero_, kSectionZeroPages, &part.zeros);
  } else if (page_count_ > 0) {
    Move(&pages_, &next_page_, kSectionPages, &part.pages);
  }
  page_count_ -= part.pages.size();
  zero_count_ -= part.zeros.size();
  return part;
}

// Takes pages from the cursor on, and wraps around once. They ascend except at the wraparound.
void DuePages::Move(PageSet* from, uint64_t* cursor, size_t most, std::vector<uint32_t>* to) {
  for (int turn = 0; turn < 2 && to->size() < most; turn++) {
    for (*cursor = from->Next(*cursor); *cursor < from->page_count() && to->size() < most;
         *cursor = from->Next(*cursor)) {
      from->Remove(*cursor);
      to->push_back(static_cast<uint32_t>(*cursor));
    }
    if (*cursor == from->page_count()) *cursor = 0;
  }
}

void DuePages::Clear() {
  pages_.Clear();
  zeros_.Clear();
  page_count_ = zero_count_ = 0;
}

}  // namespace dwcp::qemu
