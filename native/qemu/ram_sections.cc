#include "qemu/ram_sections.h"

#include "memory/page_kernels.h"
#include "qemu/stream_format.h"
#include "qemu/stream_parser.h"
#include "qemu/stream_writer.h"

namespace dwcp::qemu {
namespace {

void Append(const ByteOutput& piece, std::vector<uint8_t>* out) {
  out->insert(out->end(), piece.bytes.begin(), piece.bytes.end());
}

}  // namespace

bool RamSections::ReadLayout(const uint8_t* bytes, size_t count) {
  FieldReader in(bytes, count);
  section_ = in.Be32();
  const uint32_t blocks = in.Be32();
  if (blocks == 0 || blocks > kRamBlocksMax) return false;
  uint64_t pages = 0;
  for (uint32_t i = 0; i < blocks; i++) {
    const std::string name = in.Str8();
    const uint64_t block_bytes = in.Be64();
    if (!in.complete() || block_bytes == 0 || block_bytes > kRamBytesMax ||
        block_bytes % kTargetPageBytes != 0) {
      return false;
    }
    blocks_.push_back({name, pages, block_bytes / kTargetPageBytes});
    pages += block_bytes / kTargetPageBytes;
  }
  if (in.used() != count || pages > staging_->page_count()) return false;
  page_count_ = pages;
  return true;
}

Written RamSections::Write(const RamPart& part, std::vector<uint8_t>* out) {
  Written written;
  ByteOutput head;
  head.U8(kTypeSectionPart);
  head.Be32(section_);
  Append(head, out);
  size_t block = 0;
  for (const uint32_t page : part.zeros) WriteRecord(page, true, &block, out);
  written.zeros = part.zeros.size();
  block = 0;
  for (const uint32_t page : part.pages) {
    const bool zero = IsZeroPage(staging_->page(page));
    WriteRecord(page, zero, &block, out);
    (zero ? written.zeros : written.pages)++;
  }
  ByteOutput foot;
  foot.Be64(kFlagEndOfRecords);
  foot.U8(kTypeFooter);
  foot.Be32(section_);
  Append(foot, out);
  return written;
}

// `block` is the previous page's block. The search starts there, because pages mostly ascend.
void RamSections::WriteRecord(uint64_t page, bool zero, size_t* block, std::vector<uint8_t>* out) {
  size_t at = page < blocks_[*block].first_page ? 0 : *block;
  while (page - blocks_[at].first_page >= blocks_[at].page_count) {
    if (++at == blocks_.size()) return;
  }
  *block = at;
  const bool named = named_block_ != static_cast<int>(at);
  named_block_ = static_cast<int>(at);
  const uint64_t offset = (page - blocks_[at].first_page) * kTargetPageBytes;
  ByteOutput record;
  record.Be64(offset | (zero ? kFlagZero : kFlagPage) | (named ? 0 : kFlagContinue));
  if (named) record.Str8(blocks_[at].name);
  if (zero) record.U8(0);
  Append(record, out);
  if (zero) return fed_->NoteZeros(page);
  out->insert(out->end(), staging_->page(page), staging_->page(page) + kPageBytes);
  // Digest the bytes just copied to `out`, not the page in the receive buffer, where a newer
  // version may be arriving right now.
  fed_->Note(page, out->data() + out->size() - kPageBytes);
}

void RamSections::Restart() {
  named_block_ = -1;
  fed_->Clear();
}

void RamSections::WriteEnd(std::vector<uint8_t>* out) {
  std::vector<uint64_t> block_pages;
  for (const Block& block : blocks_) block_pages.push_back(block.page_count);
  fed_->End(std::move(block_pages));
  ByteOutput end;
  end.U8(kTypeSectionEnd);
  end.Be32(section_);
  end.Be64(kFlagEndOfRecords);
  end.U8(kTypeFooter);
  end.Be32(section_);
  Append(end, out);
}

}  // namespace dwcp::qemu
