// Parses a migration stream that is passed to QEMU unchanged, and records the digest of each page
// of the guest's memory. That is the named blocks in their order or, without names, the only block
// of the size of `fed`. If they are not found or any page cannot be parsed, FedPages::End is never
// called, and the digests are not used for verification.
#pragma once
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "qemu/pages/fed_pages.h"
#include "qemu/stream_parser.h"

namespace dwcp::qemu {

class StreamTap final : private TokenSink {
 public:
  StreamTap(FedPages* fed, std::vector<std::string> block_names)
      : fed_(fed), block_names_(std::move(block_names)), parser_(this) {
    parser_.ReadUntilPostcopy();
  }
  void Feed(const uint8_t* bytes, size_t count) {
    if (!is_over_) parser_.Feed(bytes, count);
  }

 private:
  void OnToken(const Token& token) override;
  void OnBytes(const uint8_t* bytes, size_t count) override;
  std::optional<uint64_t> PageNumberOf(const Token& token);
  bool NumberPages();

  FedPages* fed_;
  std::vector<std::string> block_names_;
  StreamParser parser_;
  bool is_over_ = false;
  // By the index of each block of the stream. Empty before the first page.
  std::vector<std::optional<uint64_t>> first_pages_;
  // The guest page currently being parsed, and the part of its data that has arrived so far.
  std::optional<uint64_t> page_;
  std::vector<uint8_t> partial_;
};

}  // namespace dwcp::qemu
