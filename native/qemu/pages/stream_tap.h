// Parses a migration stream that is passed to QEMU unchanged, and records the digest of each page
// of the guest's main RAM, which is the only block of the size of `fed`. Other blocks, such as
// memory modules, may have any size. If any page cannot be parsed, FedPages::End is never called,
// and the digests are not used for verification.
#pragma once
#include <optional>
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
  void AddBlock(const Token& token);

  FedPages* fed_;
  StreamParser parser_;
  bool is_over_ = false;
  std::optional<uint32_t> ram_block_;
  // The guest page currently being parsed: whether there is one, its number, and the part of its
  // data that has arrived so far.
  bool in_page_ = false;
  uint64_t page_ = 0;
  std::vector<uint8_t> partial_;
};

}  // namespace dwcp::qemu
