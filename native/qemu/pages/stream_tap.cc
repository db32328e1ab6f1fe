#include "qemu/pages/stream_tap.h"

namespace dwcp::qemu {

void StreamTap::OnToken(const Token& token) {
  if (is_over_) return;
  switch (token.kind) {
    case TokenKind::kRamBlock:
      return AddBlock(token.value / kTargetPageBytes);
    case TokenKind::kPage:
      page_ = PageOf(token);
      in_page_ = true;
      return;
    case TokenKind::kZero:
      is_over_ = token.fill != 0;
      return fed_->NoteZeros(PageOf(token));
    case TokenKind::kFooter:
      is_over_ = parser_.ram_ended();
      if (is_over_) fed_->End(block_pages_);
      return;
    // With these, the stream does not spell out what a page holds.
    case TokenKind::kGuestAddress:
    case TokenKind::kXbzrle:
    case TokenKind::kCompressed:
    case TokenKind::kMultifdFlush:
    case TokenKind::kOpaque:
      is_over_ = true;
      return;
    default:
      return;
  }
}

void StreamTap::OnBytes(const uint8_t* bytes, size_t count) {
  if (!in_page_) return;
  if (count < kTargetPageBytes) {
    partial_.insert(partial_.end(), bytes, bytes + count);
    if (partial_.size() < kTargetPageBytes) return;
    bytes = partial_.data();
  }
  fed_->Note(page_, bytes);
  partial_.clear();
  in_page_ = false;
}

void StreamTap::AddBlock(uint64_t page_count) {
  first_pages_.push_back(listed_pages_);
  block_pages_.push_back(page_count);
  listed_pages_ += page_count;
  is_over_ = listed_pages_ > fed_->page_count();
}

// The parser has checked that the page lies in a listed block.
uint64_t StreamTap::PageOf(const Token& token) const {
  return first_pages_[token.block] + token.offset / kTargetPageBytes;
}

}  // namespace dwcp::qemu
