// Splits a stream into tokens incrementally, from pieces of any length. A token's size is bounded,
// and its payload is passed on without buffering.
#pragma once
#include <vector>

#include "qemu/token.h"

namespace dwcp::qemu {

// The longest token without its payload: a multifd packet of 128 pages is shorter.
constexpr size_t kTokenBytesMax = 2048;

class TokenReader {
 public:
  explicit TokenReader(TokenSink* sink) : sink_(sink) {}
  virtual ~TokenReader() = default;

  void Feed(const uint8_t* bytes, size_t count);
  // Call when the connection has ended. The buffered bytes of an unfinished token are passed on
  // unchanged.
  void Finish();
  // True once parsing was given up, so that all further bytes are passed on unparsed.
  bool opaque() const { return opaque_; }

 protected:
  // Parses one token and returns its size. Returns 0 if it needs more bytes or has called
  // BecomeOpaque. It must be deterministic, because incomplete input is parsed again.
  virtual size_t Read(const uint8_t* bytes, size_t count) = 0;
  size_t Emit(Token& token, size_t token_bytes);
  size_t BecomeOpaque(const char* why);
  bool is_in_payload() const { return payload_left_ > 0; }

 private:
  TokenSink* sink_;
  std::vector<uint8_t> held_;  // the beginning of a token
  uint64_t payload_left_ = 0;
  bool opaque_ = false;
};

// Reads big-endian fields from a buffer that may be incomplete. Once it runs out of bytes, every
// read returns zero and complete() is false.
class FieldReader {
 public:
  FieldReader(const uint8_t* bytes, size_t count) : bytes_(bytes), count_(count) {}
  bool complete() const { return !short_; }
  size_t used() const { return at_; }
  std::string UsedBytes() const { return std::string(bytes_, bytes_ + at_); }
  const uint8_t* Take(size_t count);
  uint8_t U8();
  uint16_t Be16();
  uint32_t Be32();
  uint64_t Be64();
  // Reads a string with a one-byte length prefix.
  std::string Str8();
  std::string Text(size_t count);

 private:
  const uint8_t* bytes_;
  size_t count_;
  size_t at_ = 0;
  bool short_ = false;
};

}  // namespace dwcp::qemu
