// Adds the writes that a QEMU with faulty dirty tracking left out of its migration stream. It
// stands between a parser and its sink, and keeps a digest of each page that passes. At the end of
// the RAM it compares those with the paused VM, and inserts a page record for each difference. The
// result is an ordinary stream, so the destination needs to know nothing of this.
#pragma once
#include <sys/types.h>

#include <map>
#include <vector>

#include "memory/page_digester.h"
#include "memory/page_table.h"
#include "qemu/held_tokens.h"
#include "qemu/stream_parser.h"

namespace dwcp::qemu {

struct RescannedBlocks {
  pid_t pid = 0;
  std::map<std::string, uint64_t> addresses;  // in that process, by the block's name
};

class RamRescan final : public TokenSink {
 public:
  RamRescan(RescannedBlocks rescanned, const StreamParser* parser, TokenSink* sink)
      : rescanned_(std::move(rescanned)), parser_(parser), sink_(sink) {}
  void OnToken(const Token& token) override;
  void OnBytes(const uint8_t* bytes, size_t count) override;

  // While this is true, call Step instead of feeding the parser.
  bool is_running() const { return !deferred_.empty(); }
  // Does a bounded part of the work. The pages that the sink gets lie in `buffer`. Throws
  // std::system_error.
  void Step(uint8_t* buffer, size_t buffer_bytes);

 private:
  struct Block {
    uint64_t address;
    // XORed with the digest of a zero page, so that unused RAM allocates no entries.
    PageTable<PageDigest> sent;
    std::vector<bool> was_sent;
    uint64_t scanned_pages = 0;
  };
  struct ChangedPage {
    uint32_t block;
    uint64_t offset;
    uint64_t address;
  };
  void AddBlock(const Token& token);
  void RecordPage(const Token& token);
  void RecordContent(const uint8_t* bytes, size_t count);
  void ScanSlice();
  void Compare(uint32_t index, const Block& block, uint32_t pages);
  void Insert(const ChangedPage& page, uint8_t* bytes);

  const RescannedBlocks rescanned_;
  const StreamParser* const parser_;
  TokenSink* const sink_;
  const PageDigester digester_ = PageDigester::Random();
  std::map<uint32_t, Block> unscanned_;   // by the block's index in the stream
  PageDigest* awaited_digest_ = nullptr;  // of the page whose bytes come next
  std::vector<uint8_t> split_page_;
  bool is_last_section_ = false;
  std::vector<ChangedPage> changed_;
  // The end of the RAM, and what came in the same read.
  HeldTokens deferred_;
};

}  // namespace dwcp::qemu
