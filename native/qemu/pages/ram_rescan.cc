#include "qemu/pages/ram_rescan.h"

#include <algorithm>

#include "memory/digest_scan.h"

namespace dwcp::qemu {
namespace {

// Enough for several threads. Closing the relay waits for one slice.
constexpr uint32_t kSlicePages = 16384;

}  // namespace

RamRescan::RamRescan(pid_t pid, std::vector<Range> ranges, uint64_t page_count, bool skips_unsent)
    : pid_(pid),
      sent_(page_count),
      is_skipped_(page_count, skips_unsent),
      unscanned_(std::move(ranges)) {}

void RamRescan::RecordSent(const std::vector<PageQueue::Page>& pages) {
  for (const auto& [number, bytes] : pages) {
    is_skipped_[number] = false;
    if (bytes == nullptr) {
      sent_.Reset(number);
    } else {
      sent_[number] = digester_.Digest(bytes) ^ digester_.zero_page_digest();
    }
  }
}

std::vector<PageQueue::Page> RamRescan::Step(const PageQueue::Buffer& buffer) {
  if (changed_.empty()) ScanSlice();
  std::vector<PageQueue::Page> pages;
  while (!changed_.empty() && pages.size() < PageQueue::kBufferBytes / kPageBytes) {
    uint8_t* const bytes = buffer.get() + pages.size() * kPageBytes;
    ReadProcess(pid_, changed_.back().address, bytes, kPageBytes);
    pages.push_back({changed_.back().number, bytes});
    changed_.pop_back();
  }
  return pages;
}

void RamRescan::ScanSlice() {
  Range& rest = unscanned_.back();
  const auto first = is_skipped_.cbegin() + rest.first_page;
  const auto end = std::find(first, first + std::min(rest.pages, kSlicePages), !*first);
  const auto pages = static_cast<uint32_t>(end - first);
  if (!*first) Compare({rest.address, rest.first_page, pages});
  rest = {rest.address + pages * kPageBytes, rest.first_page + pages, rest.pages - pages};
  if (rest.pages == 0) unscanned_.pop_back();
}

void RamRescan::Compare(Range range) {
  DigestScan scan{digester_, nullptr, pid_, range.address};
  scan.page_count = range.pages;
  const DigestRuns found = ScanDigests(scan);
  const PageDigest* digests = found.digests.data();
  for (const DigestRuns::Run& run : found.runs) {
    for (uint32_t i = 0; i < run.page_count; i++) {
      const PageDigest sent = sent_[range.first_page] ^ digester_.zero_page_digest();
      if (sent != digests[run.digest_count == 1 ? 0 : i]) {
        changed_.push_back({range.first_page, range.address});
      }
      range = {range.address + kPageBytes, range.first_page + 1, range.pages - 1};
    }
    digests += run.digest_count;
  }
}

}  // namespace dwcp::qemu
