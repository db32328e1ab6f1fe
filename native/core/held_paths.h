// Tracks RDMA queue pairs that failed locally while zero-copy writes were in flight. Those writes
// may still reach the peer's memory, so their chunks must not be resent yet. The peer is asked
// repeatedly to confirm that its end is destroyed, until it does or no chunk is waiting.
#pragma once
#include <algorithm>
#include <cstdint>
#include <optional>
#include <vector>

namespace dwcp {

// `Token` identifies a queue pair on both hosts.
template <typename Token>
class HeldPaths {
 public:
  bool empty() const { return paths_.empty(); }
  void Hold(const Token& token, int stream) { paths_.push_back({token, stream, 0}); }
  // Forgets each failed queue pair for which `holds_back(stream)` is false: no chunk is waiting for
  // it any more, because its chunks were acknowledged after all or their transfers ended.
  template <typename HasHeldChunks>
  void KeepIf(HasHeldChunks holds_back) {
    const auto is_settled = [&](const Path& path) { return !holds_back(path.stream); };
    paths_.erase(std::remove_if(paths_.begin(), paths_.end(), is_settled), paths_.end());
  }
  // Returns the next failed RDMA queue pair about which the peer should be asked whether it has
  // destroyed its end, if such a query is due.
  std::optional<Token> NextQuery(uint64_t now_us) {
    for (Path& path : paths_) {
      if (path.asked_us != 0 && now_us - path.asked_us < kQueryIntervalUs) continue;
      path.asked_us = now_us;
      return path.token;
    }
    return std::nullopt;
  }
  // Handles the peer's confirmation that it destroyed its end of a failed RDMA queue pair. Returns
  // the stream that used the queue pair, whose chunks may now be resent.
  std::optional<int> ConfirmDestroyed(const Token& token) {
    const auto path = std::find_if(paths_.begin(), paths_.end(),
                                   [&](const Path& each) { return each.token == token; });
    if (path == paths_.end()) return std::nullopt;
    const int stream = path->stream;
    paths_.erase(path);
    return stream;
  }

 private:
  static constexpr uint64_t kQueryIntervalUs = 20000;
  struct Path {
    Token token;
    int stream;
    uint64_t asked_us;
  };
  std::vector<Path> paths_;
};

}  // namespace dwcp
