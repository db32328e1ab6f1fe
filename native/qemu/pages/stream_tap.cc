#include "qemu/pages/stream_tap.h"

namespace dwcp::qemu {

void StreamTap::OnToken(const Token& token) {
  if (is_over_) return;
  switch (token.kind) {
    case TokenKind::kRamBlock:
      return AddBlock(token);
    // The parser has checked that a page lies within its block.
    case TokenKind::kPage:
      page_ = token.offset / kTargetPageBytes;
      in_page_ = ram_block_ == token.block;
      return;
    case TokenKind::kZero:
      is_over_ = token.fill != 0;
      if (ram_block_ == token.block) fed_->RecordZeros(token.offset / kTargetPageBytes);
      return;
    case TokenKind::kFooter:
      is_over_ = parser_.ram_ended();
      if (is_over_ && ram_block_) fed_->End();
      return;
    // With these records, page contents cannot be read from the stream, so give up.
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
  fed_->Record(page_, bytes);
  partial_.clear();
  in_page_ = false;
}

void StreamTap::AddBlock(const Token& token) {
  if (token.value / kTargetPageBytes != fed_->page_count()) return;
  is_over_ = ram_block_.has_value();
  ram_block_ = token.block;
}

}  // namespace dwcp::qemu
