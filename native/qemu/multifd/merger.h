// Turns a multifd migration into the tokens of an ordinary stream, so that neither the rest of the
// relay nor the destination knows of the channels. It stands between the main stream's parser and
// its sink, does no I/O, and never copies a page.
//
// - Each piece becomes a RAM section. Between two syncs every channel's pages ascend, so taking the
//   lowest piece restores the order in which QEMU went through the RAM.
// - The main stream's RAM sections hold only flush records, one for each sync. They are counted and
//   dropped. The last section waits until the channels have delivered as many syncs.
// - QEMU may keep the end of a section in its buffer while it fills the channels. So pieces never
//   wait for the main stream, whose other sections are held until they are whole.
//
// This needs a QEMU that sends zero pages on the channels too, as machine types from 9.0 on do.
// Anything else ends in an opaque token.
#pragma once
#include <optional>
#include <vector>

#include "qemu/held_tokens.h"
#include "qemu/multifd/piece.h"
#include "qemu/stream_parser.h"

namespace dwcp::qemu {

class MultifdMerger final : public TokenSink {
 public:
  MultifdMerger(size_t channel_count, const StreamParser* parser, TokenSink* sink)
      : parser_(parser), sink_(sink), heads_(channel_count) {}
  void OnToken(const Token& token) override;
  void OnBytes(const uint8_t* bytes, size_t count) override;
  // Call it whenever the parser has been fed.
  void OnFed();
  // The main stream has ended its RAM. Do not feed the parser while this is true.
  bool awaits_last_pieces() const { return phase_ == Phase::kEnding; }

  bool NeedsPiece(size_t channel) const { return !heads_[channel]; }
  void Offer(size_t channel, Piece piece) { heads_[channel] = std::move(piece); }

  bool CanStep() const;
  struct Passed {
    size_t channel = 0;
    PageQueue::Buffer buffer;  // in which the pages lie that the sink got; may be null
  };
  // Passes one piece on, or a sync, or the end of the RAM.
  Passed Step();

 private:
  enum class Phase { kPreamble, kPages, kLastSection, kEnding, kEnded, kFailed };

  void OnPreambleToken(const Token& token);
  void OnLaterToken(const Token& token);
  std::optional<uint32_t> FindBlock(const std::string& name) const;
  void PassSection(const Piece& piece);
  void PassMark(TokenKind kind);
  void Fail(const std::string& why);

  const StreamParser* const parser_;
  TokenSink* const sink_;
  std::vector<std::optional<Piece>> heads_;
  Phase phase_ = Phase::kPreamble;
  HeldTokens held_;
  bool is_in_dropped_section_ = false;
  uint64_t flushes_ = 0, syncs_ = 0;
};

}  // namespace dwcp::qemu
