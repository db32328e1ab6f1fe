#include "qemu/pages/ram_rescan.h"

#include <algorithm>
#include <utility>

#include "memory/digest_scan.h"

namespace dwcp::qemu {
namespace {

// Enough for several threads. Closing the relay waits for one slice.
constexpr uint64_t kSlicePages = 16384;

}  // namespace

void RamRescan::OnToken(const Token& token) {
  const bool ends_ram = is_last_section_ && token.kind == TokenKind::kEndOfRecords;
  if (is_running() || (ends_ram && !unscanned_.empty())) return deferred_.OnToken(token);
  switch (token.kind) {
    case TokenKind::kRamBlock:
      AddBlock(token);
      break;
    case TokenKind::kSectionEnd:
      is_last_section_ = true;
      break;
    case TokenKind::kZero:
    case TokenKind::kPage:
    case TokenKind::kXbzrle:
    case TokenKind::kCompressed:
      RecordPage(token);
      break;
    default:
      break;
  }
  sink_->OnToken(token);
}

void RamRescan::OnBytes(const uint8_t* bytes, size_t count) {
  if (is_running()) return deferred_.OnBytes(bytes, count);
  if (awaited_digest_ != nullptr) RecordContent(bytes, count);
  sink_->OnBytes(bytes, count);
}

void RamRescan::AddBlock(const Token& token) {
  const auto found = rescanned_.addresses.find(token.text);
  if (found == rescanned_.addresses.end()) return;
  const uint64_t pages = token.value / kPageBytes;
  unscanned_.emplace(token.block,
                     Block{found->second, PageTable<PageDigest>(pages), std::vector<bool>(pages)});
}

// The parser has checked that the page lies within its block.
void RamRescan::RecordPage(const Token& token) {
  const auto found = unscanned_.find(token.block);
  if (found == unscanned_.end()) return;
  Block& block = found->second;
  const uint64_t page = token.offset / kPageBytes;
  block.was_sent[page] = true;
  if (token.kind == TokenKind::kPage) {
    awaited_digest_ = &block.sent[page];
  } else if (token.kind == TokenKind::kZero && token.fill == 0) {
    block.sent.Reset(page);
  } else {
    // The content is unknown. This matches no page, so the page is sent again.
    block.sent[page] = kNeverWritten;
  }
}

void RamRescan::RecordContent(const uint8_t* bytes, size_t count) {
  if (count < kPageBytes) {
    split_page_.insert(split_page_.end(), bytes, bytes + count);
    if (split_page_.size() < kPageBytes) return;
    bytes = split_page_.data();
  }
  *awaited_digest_ = digester_.Digest(bytes) ^ digester_.zero_page_digest();
  awaited_digest_ = nullptr;
  split_page_.clear();
}

void RamRescan::Step(uint8_t* buffer, size_t buffer_bytes) {
  if (changed_.empty()) ScanSlice();
  for (size_t at = 0; !changed_.empty() && at + kPageBytes <= buffer_bytes; at += kPageBytes) {
    Insert(changed_.back(), buffer + at);
    changed_.pop_back();
  }
  if (changed_.empty() && unscanned_.empty()) deferred_.PassTo(sink_);
}

void RamRescan::ScanSlice() {
  auto& [index, block] = *unscanned_.begin();
  const auto first = block.was_sent.cbegin() + block.scanned_pages;
  auto end = first + std::min(block.sent.size() - block.scanned_pages, kSlicePages);
  // With virtio-mem, pages that QEMU never sent are unplugged. Reading them would take long and
  // could allocate them.
  const bool skips_unsent = parser_->has_virtio_mem();
  if (skips_unsent) end = std::find(first, end, !*first);
  const auto pages = static_cast<uint32_t>(end - first);
  if (*first || !skips_unsent) Compare(index, block, pages);
  block.scanned_pages += pages;
  if (block.scanned_pages == block.sent.size()) unscanned_.erase(unscanned_.begin());
}

void RamRescan::Compare(uint32_t index, const Block& block, uint32_t pages) {
  uint64_t page = block.scanned_pages;
  DigestScan scan{digester_, nullptr, rescanned_.pid, block.address + page * kPageBytes};
  scan.page_count = pages;
  const DigestRuns found = ScanDigests(scan);
  const PageDigest* digests = found.digests.data();
  for (const DigestRuns::Run& run : found.runs) {
    for (uint32_t i = 0; i < run.page_count; i++, page++) {
      const PageDigest sent = block.sent[page] ^ digester_.zero_page_digest();
      if (sent == digests[run.digest_count == 1 ? 0 : i]) continue;
      changed_.push_back({index, page * kPageBytes, block.address + page * kPageBytes});
    }
    digests += run.digest_count;
  }
}

void RamRescan::Insert(const ChangedPage& page, uint8_t* bytes) {
  ReadProcess(rescanned_.pid, page.address, bytes, kPageBytes);
  Token token;
  token.kind = TokenKind::kPage;
  token.block = page.block;
  token.offset = page.offset;
  token.names_block = true;
  token.payload_bytes = kPageBytes;
  sink_->OnToken(token);
  sink_->OnBytes(bytes, kPageBytes);
}

}  // namespace dwcp::qemu
