// Reads along in a migration stream that goes to QEMU unchanged, and notes the digest of each page.
// If any part of the RAM is not understood, the digests never end, and nothing is compared by them.
#pragma once
#include <vector>

#include "qemu/pages/fed_pages.h"
#include "qemu/stream_parser.h"

namespace dwcp::qemu {

class StreamTap final : private TokenSink {
 public:
  explicit StreamTap(FedPages* fed) : fed_(fed), parser_(this) { parser_.ReadUntilPostcopy(); }
  void Feed(const uint8_t* bytes, size_t count) {
    if (!is_over_) parser_.Feed(bytes, count);
  }

 private:
  void OnToken(const Token& token) override;
  void OnBytes(const uint8_t* bytes, size_t count) override;
  void AddBlock(uint64_t page_count);
  uint64_t PageOf(const Token& token) const;

  FedPages* fed_;
  StreamParser parser_;
  bool is_over_ = false;
  std::vector<uint64_t> first_pages_;  // of each block
  std::vector<uint64_t> block_pages_;
  uint64_t listed_pages_ = 0;
  // The page whose bytes come next, and those that came in earlier pieces.
  bool in_page_ = false;
  uint64_t page_ = 0;
  std::vector<uint8_t> partial_;
};

}  // namespace dwcp::qemu
