// A sliding anti-replay window over one sequence of nonce counters (see crypto/nonce.h). A counter
// older than the window counts as already seen.
#pragma once
#include <algorithm>
#include <array>
#include <cstdint>
#include <memory>
#include <vector>

#include "core/check.h"

namespace dwcp {

constexpr uint64_t kReplayWindow = 65536;

class ReplayWindow {
 public:
  // Marks the counter as seen. Returns false if it was seen before.
  bool Mark(uint64_t counter) {
    if (counter > highest_) {
      // The new counters reuse the bits of the counters that leave the window.
      const uint64_t steps = std::min(counter - highest_, kReplayWindow);
      for (uint64_t i = 0; i < steps; i++) Clear(counter - i);
      highest_ = counter;
    } else if (highest_ - counter >= kReplayWindow) {
      return false;
    }
    uint64_t& word = words_[counter % kReplayWindow / 64];
    const uint64_t bit = uint64_t{1} << counter % 64;
    if ((word & bit) != 0) return false;
    word |= bit;
    return true;
  }

 private:
  void Clear(uint64_t counter) {
    words_[counter % kReplayWindow / 64] &= ~(uint64_t{1} << counter % 64);
  }

  uint64_t highest_ = 0;
  std::array<uint64_t, kReplayWindow / 64> words_{};
};

// Three keys are kept: the previous one for frames in flight, the current one and the next one.
constexpr uint32_t kKeysKept = 3;

// Records the nonces received so far. It has a replay window for each key that is still accepted
// and each of that key's independent nonce counters ("lanes").
class SeenNonces {
 public:
  explicit SeenNonces(size_t lanes) {
    for (Key& key : keys_) key.windows.resize(lanes);
  }
  // Marks the nonce of an authenticated frame as seen. Returns false if it was seen before.
  bool Mark(uint32_t generation, uint32_t lane, uint64_t counter) {
    Key& key = keys_[generation % kKeysKept];
    DWCP_CHECK(lane < key.windows.size(), "only an authenticated frame is marked as seen");
    if (key.generation > generation) return false;
    if (key.generation < generation) {
      key.generation = generation;
      for (auto& window : key.windows) window.reset();
    }
    std::unique_ptr<ReplayWindow>& window = key.windows[lane];
    if (window == nullptr) window = std::make_unique<ReplayWindow>();
    return window->Mark(counter);
  }

 private:
  struct Key {
    uint32_t generation = 0;
    std::vector<std::unique_ptr<ReplayWindow>> windows;
  };
  std::array<Key, kKeysKept> keys_;
};

}  // namespace dwcp
