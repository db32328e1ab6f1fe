// Queue pairs of ours that are down while the peer's card may still write what they carried.
// The peer is asked until it answers, or until no chunk waits for the answer.
#pragma once
#include <algorithm>
#include <cstdint>
#include <optional>
#include <vector>

namespace dwcp {

// `Token` is the name by which both hosts know a queue pair.
template <typename Token>
class HeldPaths {
 public:
  bool empty() const { return paths_.empty(); }
  void Hold(const Token& token, int stream) { paths_.push_back({token, stream, 0}); }
  // Forgets the paths whose chunks were acknowledged after all, or whose transfers ended.
  template <typename HoldsBack>
  void KeepIf(HoldsBack holds_back) {
    const auto is_settled = [&](const Path& path) { return !holds_back(path.stream); };
    paths_.erase(std::remove_if(paths_.begin(), paths_.end(), is_settled), paths_.end());
  }
  // The next path to ask the peer about, if a question is due.
  std::optional<Token> NextAsk(uint64_t now_us) {
    for (Path& path : paths_) {
      if (path.asked_us != 0 && now_us - path.asked_us < kAskEveryUs) continue;
      path.asked_us = now_us;
      return path.token;
    }
    return std::nullopt;
  }
  // The peer's end is gone. Returns the stream whose chunks may now go another way.
  std::optional<int> Gone(const Token& token) {
    const auto path = std::find_if(paths_.begin(), paths_.end(),
                                   [&](const Path& each) { return each.token == token; });
    if (path == paths_.end()) return std::nullopt;
    const int stream = path->stream;
    paths_.erase(path);
    return stream;
  }

 private:
  static constexpr uint64_t kAskEveryUs = 20000;
  struct Path {
    Token token;
    int stream;
    uint64_t asked_us;
  };
  std::vector<Path> paths_;
};

}  // namespace dwcp
