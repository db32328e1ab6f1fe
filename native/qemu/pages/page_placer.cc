#include "qemu/pages/page_placer.h"

#include <errno.h>
#include <limits.h>

#include <system_error>

#include "memory/page_kernels.h"

namespace dwcp::qemu {
namespace {

// So many pages are read back at once. They should stay in the processor's cache.
constexpr size_t kReadBackPages = 64;

iovec Span(const void* start, size_t count) { return {const_cast<void*>(start), count}; }

}  // namespace

bool PagePlacer::Feed(const uint8_t* bytes, size_t count, std::vector<uint8_t>* rest) {
  parser_.Feed(bytes, count);
  Flush();
  if (error_.empty()) rest->insert(rest->end(), rest_.bytes().begin(), rest_.bytes().end());
  rest_.bytes().clear();
  return error_.empty();
}

void PagePlacer::OnToken(const Token& token) {
  offset_.reset();
  if (!error_.empty()) return;
  // The parser has checked that a page lies within its block.
  const bool is_ram = ram_block_ == token.block;
  if (token.kind == TokenKind::kPage && is_ram) {
    has_placed_ = true;
    is_written_[token.offset / kTargetPageBytes] = true;
    offset_ = token.offset;
    return;
  }
  if (token.kind == TokenKind::kZero && is_ram && token.fill == 0) {
    has_placed_ = true;
    return PlaceZeros(token.offset / kTargetPageBytes);
  }
  // QEMU must not load the main RAM too: it would do so later, and overwrite newer pages.
  const bool is_encoded = token.kind == TokenKind::kZero || token.kind == TokenKind::kXbzrle ||
                          token.kind == TokenKind::kCompressed;
  if (is_encoded && is_ram) error_ = "a page has an unsupported encoding";
  if (token.kind == TokenKind::kOpaque && has_placed_ && !parser_.ram_ended()) error_ = token.text;
  if (token.kind == TokenKind::kRamBlock) AddBlock(token);
  rest_.OnToken(token);
}

void PagePlacer::OnBytes(const uint8_t* bytes, size_t count) {
  if (!offset_) return rest_.OnBytes(bytes, count);
  Queue(bytes, count, *offset_);
  *offset_ += count;
}

// All blocks are listed before the first page.
void PagePlacer::AddBlock(const Token& token) {
  if (token.value / kTargetPageBytes != ram_.pages) return;
  is_ambiguous_ = is_ambiguous_ || ram_block_.has_value();
  ram_block_ = is_ambiguous_ ? std::nullopt : std::optional<uint32_t>(token.block);
}

void PagePlacer::PlaceZeros(uint64_t page) {
  const uint64_t offset = page * kTargetPageBytes;
  if (is_written_[page]) return Queue(kZeroPage, kTargetPageBytes, offset);
  unwritten_.push_back(Span(reinterpret_cast<void*>(ram_.address + offset), kTargetPageBytes));
  if (unwritten_.size() == kReadBackPages) ClearUnwritten();
}

void PagePlacer::Queue(const uint8_t* bytes, size_t count, uint64_t offset) {
  auto* to = reinterpret_cast<uint8_t*>(ram_.address + offset);
  from_.push_back(Span(bytes, count));
  if (!to_.empty() && static_cast<uint8_t*>(to_.back().iov_base) + to_.back().iov_len == to) {
    to_.back().iov_len += count;
  } else {
    to_.push_back(Span(to, count));
  }
  queued_bytes_ += count;
  if (from_.size() == IOV_MAX) Flush();
}

void PagePlacer::Flush() {
  // These come first, because a queued write to such a page is always the newer of the two.
  ClearUnwritten();
  if (error_.empty() && !from_.empty()) {
    Check(process_vm_writev(ram_.pid, from_.data(), from_.size(), to_.data(), to_.size(), 0),
          queued_bytes_);
  }
  from_.clear();
  to_.clear();
  queued_bytes_ = 0;
}

void PagePlacer::ClearUnwritten() {
  if (unwritten_.empty()) return;
  read_back_.resize(kReadBackPages * kTargetPageBytes);
  const iovec all = Span(read_back_.data(), unwritten_.size() * kTargetPageBytes);
  Check(process_vm_readv(ram_.pid, &all, 1, unwritten_.data(), unwritten_.size(), 0), all.iov_len);
  const iovec zeros = Span(kZeroPage, kTargetPageBytes);
  for (size_t i = 0; i < unwritten_.size() && error_.empty(); i++) {
    if (IsZeroPage(&read_back_[i * kTargetPageBytes])) continue;
    Check(process_vm_writev(ram_.pid, &zeros, 1, &unwritten_[i], 1, 0), kTargetPageBytes);
  }
  unwritten_.clear();
}

// A short count means that the kernel could not provide a page.
void PagePlacer::Check(ssize_t copied, size_t wanted) {
  if (copied == static_cast<ssize_t>(wanted) || !error_.empty()) return;
  error_ = std::generic_category().message(copied < 0 ? errno : EFAULT);
}

}  // namespace dwcp::qemu
