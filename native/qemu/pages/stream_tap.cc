#include "qemu/pages/stream_tap.h"

namespace dwcp::qemu {

void StreamTap::OnToken(const Token& token) {
  if (is_over_) return;
  switch (token.kind) {
    case TokenKind::kPage:
      page_ = PageNumberOf(token);
      return;
    case TokenKind::kZero:
      if (const auto page = PageNumberOf(token)) fed_->RecordZeros(*page);
      if (token.fill != 0) is_over_ = true;
      return;
    case TokenKind::kFooter:
      is_over_ = parser_.ram_ended();
      if (is_over_ && !first_pages_.empty()) fed_->End();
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
  if (!page_) return;
  if (count < kTargetPageBytes) {
    partial_.insert(partial_.end(), bytes, bytes + count);
    if (partial_.size() < kTargetPageBytes) return;
    bytes = partial_.data();
  }
  fed_->Record(*page_, bytes);
  partial_.clear();
  page_.reset();
}

// The parser has checked that all blocks are listed, and that the page lies within its own.
std::optional<uint64_t> StreamTap::PageNumberOf(const Token& token) {
  if (first_pages_.empty()) is_over_ = !NumberPages();
  if (is_over_ || !first_pages_[token.block]) return std::nullopt;
  return *first_pages_[token.block] + token.offset / kTargetPageBytes;
}

// Returns false unless the chosen blocks have exactly the pages of `fed_`.
bool StreamTap::NumberPages() {
  const std::vector<RamBlock>& blocks = parser_.blocks();
  if (block_names_.empty()) {
    for (const RamBlock& block : blocks) {
      if (block.bytes / kTargetPageBytes == fed_->page_count()) block_names_.push_back(block.name);
    }
  }
  first_pages_.resize(blocks.size());
  uint64_t pages = 0;
  for (const std::string& name : block_names_) {
    for (size_t i = 0; i < blocks.size(); i++) {
      if (blocks[i].name != name || first_pages_[i]) continue;
      first_pages_[i] = pages;
      pages += blocks[i].bytes / kTargetPageBytes;
    }
  }
  return pages == fed_->page_count();
}

}  // namespace dwcp::qemu
