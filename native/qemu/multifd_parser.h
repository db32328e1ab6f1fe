// Parses a multifd channel of a migration: an initial packet, then packets of pages. From QEMU 9 on
// a packet also lists zero pages; before that the field is zero. In a packet without pages, the
// payload length is stale.
#pragma once
#include "qemu/token_reader.h"

namespace dwcp::qemu {

class MultifdParser final : public TokenReader {
 public:
  using TokenReader::TokenReader;

 private:
  size_t Read(const uint8_t* bytes, size_t count) override;
  size_t ReadHello(FieldReader* in);
  size_t ReadState(uint32_t flags, FieldReader* in);

  bool greeted_ = false;
};

}  // namespace dwcp::qemu
