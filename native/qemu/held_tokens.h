// Keeps tokens and their payloads, to pass them on later.
#pragma once
#include <utility>
#include <vector>

#include "qemu/token.h"

namespace dwcp::qemu {

class HeldTokens final : public TokenSink {
 public:
  void OnToken(const Token& token) override {
    held_.push_back({token, {}});
    bytes_ += sizeof(Held) + token.text.size();
  }
  void OnBytes(const uint8_t* bytes, size_t count) override {
    std::vector<uint8_t>& payload = held_.back().payload;
    payload.insert(payload.end(), bytes, bytes + count);
    bytes_ += count;
  }

  bool empty() const { return held_.empty(); }
  size_t bytes() const { return bytes_; }
  void PassTo(TokenSink* sink) {
    bytes_ = 0;
    for (const auto& [token, payload] : std::exchange(held_, {})) {
      sink->OnToken(token);
      if (!payload.empty()) sink->OnBytes(payload.data(), payload.size());
    }
  }

 private:
  struct Held {
    Token token;
    std::vector<uint8_t> payload;
  };
  std::vector<Held> held_;
  size_t bytes_ = 0;
};

}  // namespace dwcp::qemu
