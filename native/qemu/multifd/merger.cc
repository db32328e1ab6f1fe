#include "qemu/multifd/merger.h"

#include <algorithm>
#include <utility>

namespace dwcp::qemu {
namespace {

// The dirty bitmaps of 30 TiB of disks fit.
constexpr size_t kHeldBytesMax = 64 << 20;

bool IsPage(TokenKind kind) {
  return kind == TokenKind::kZero || kind == TokenKind::kPage || kind == TokenKind::kXbzrle ||
         kind == TokenKind::kCompressed;
}

}  // namespace

void MultifdMerger::OnToken(const Token& token) {
  if (phase_ == Phase::kFailed) return;
  if (phase_ == Phase::kEnded) return sink_->OnToken(token);
  if (phase_ == Phase::kEnding) return held_.OnToken(token);
  if (token.kind == TokenKind::kOpaque) return Fail(token.text);
  if (IsPage(token.kind)) return Fail("a page came beside the multifd channels");
  if (token.kind == TokenKind::kMultifdFlush) {
    flushes_++;
    return;
  }
  phase_ == Phase::kPreamble ? OnPreambleToken(token) : OnLaterToken(token);
}

void MultifdMerger::OnPreambleToken(const Token& token) {
  if (token.kind != TokenKind::kEndOfRecords) return sink_->OnToken(token);
  if (flushes_ == 0) return Fail("QEMU does not mark the syncs of its multifd channels");
  // The real footer may come only after the first pass.
  sink_->OnToken(token);
  PassMark(TokenKind::kFooter);
  is_in_dropped_section_ = true;
  phase_ = Phase::kPages;
}

void MultifdMerger::OnLaterToken(const Token& token) {
  if (is_in_dropped_section_ || token.kind == TokenKind::kSectionPart) {
    is_in_dropped_section_ = token.kind != TokenKind::kFooter;
    return;
  }
  held_.OnToken(token);
  if (token.kind == TokenKind::kSectionEnd) phase_ = Phase::kLastSection;
  if (token.kind == TokenKind::kEndOfRecords) phase_ = Phase::kEnding;
}

void MultifdMerger::OnBytes(const uint8_t* bytes, size_t count) {
  if (phase_ == Phase::kPreamble || phase_ == Phase::kEnded) return sink_->OnBytes(bytes, count);
  if (phase_ != Phase::kFailed) held_.OnBytes(bytes, count);
}

void MultifdMerger::OnFed() {
  const bool is_whole = is_in_dropped_section_ || parser_->is_between_sections();
  if (phase_ == Phase::kPages && is_whole) held_.PassTo(sink_);
  if (held_.bytes() > kHeldBytesMax) Fail("a section of the migration stream is too large");
}

bool MultifdMerger::CanStep() const {
  if (phase_ == Phase::kPreamble || phase_ == Phase::kEnded || phase_ == Phase::kFailed)
    return false;
  if (phase_ == Phase::kEnding && syncs_ >= flushes_) return true;
  return std::all_of(heads_.begin(), heads_.end(),
                     [](const auto& head) { return head.has_value(); });
}

MultifdMerger::Passed MultifdMerger::Step() {
  if (phase_ == Phase::kEnding && syncs_ >= flushes_) {
    const auto has_pages = [](const auto& head) { return head && !head->is_sync(); };
    if (std::any_of(heads_.begin(), heads_.end(), has_pages)) {
      Fail("a multifd channel has pages after the last sync");
      return {};
    }
    phase_ = Phase::kEnded;
    held_.PassTo(sink_);
    return {};
  }
  // A sync comes after all pages. A piece of an unknown block comes first, and fails.
  const auto position = [this](const Piece& piece) {
    if (piece.is_sync()) return std::pair{UINT32_MAX, uint64_t{0}};
    return std::pair{FindBlock(piece.block).value_or(0), piece.pages.front().offset};
  };
  const auto lowest = std::min_element(
      heads_.begin(), heads_.end(), [&](auto& a, auto& b) { return position(*a) < position(*b); });
  if ((*lowest)->is_sync()) {
    for (std::optional<Piece>& head : heads_) head.reset();
    syncs_++;
    return {};
  }
  Piece piece = *std::exchange(*lowest, std::nullopt);
  PassSection(piece);
  return {static_cast<size_t>(lowest - heads_.begin()), std::move(piece.buffer)};
}

std::optional<uint32_t> MultifdMerger::FindBlock(const std::string& name) const {
  const std::vector<RamBlock>& blocks = parser_->blocks();
  for (uint32_t index = 0; index < blocks.size(); index++) {
    if (blocks[index].name == name) return index;
  }
  return std::nullopt;
}

void MultifdMerger::PassSection(const Piece& piece) {
  const std::optional<uint32_t> block = FindBlock(piece.block);
  const auto is_in_block = [&](const Piece::Page& page) {
    return page.offset % kTargetPageBytes == 0 && page.offset < parser_->blocks()[*block].bytes;
  };
  if (!block || !std::all_of(piece.pages.begin(), piece.pages.end(), is_in_block))
    return Fail("a page is outside every RAM block");
  PassMark(TokenKind::kSectionPart);
  Token token;
  token.block = *block;
  token.names_block = true;
  for (const Piece::Page& page : piece.pages) {
    token.kind = page.bytes == nullptr ? TokenKind::kZero : TokenKind::kPage;
    token.offset = page.offset;
    token.payload_bytes = page.bytes == nullptr ? 0 : kTargetPageBytes;
    sink_->OnToken(token);
    if (page.bytes != nullptr) sink_->OnBytes(page.bytes, kTargetPageBytes);
  }
  PassMark(TokenKind::kEndOfRecords);
  PassMark(TokenKind::kFooter);
}

void MultifdMerger::PassMark(TokenKind kind) {
  Token token;
  token.kind = kind;
  token.section = parser_->ram_section();
  sink_->OnToken(token);
}

void MultifdMerger::Fail(const std::string& why) {
  phase_ = Phase::kFailed;
  held_ = {};
  Token token;
  token.kind = TokenKind::kOpaque;
  token.text = why;
  sink_->OnToken(token);
}

}  // namespace dwcp::qemu
