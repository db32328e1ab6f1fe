// The chains of one transfer's sender. A chain compresses one chunk at a time, so encoders that
// work at once need one each. Fewer chains compress better, because each then sees more of the
// data.
#pragma once
#include <cstdint>
#include <vector>

#include "codec/chain.h"
#include "codec/policy.h"

namespace dwcp {

// Not thread-safe, but a chain that is lent may be used on another thread.
class ChainPool {
 public:
  ChainPool();
  ~ChainPool() { CloseAll(); }
  ChainPool(const ChainPool&) = delete;
  ChainPool& operator=(const ChainPool&) = delete;

  // Returns a chain for one chunk, if `choice` calls for one and there is one to be had. Changes
  // `choice` to what the chunk then gets.
  ChainEncoder* Lend(CodecChoice* choice);
  void Return(const ChainEncoder* chain);
  // Frees the memory of chains that have become idle, such as those of a disk that is copied.
  void Tick(uint64_t now_us);

 private:
  enum class State : uint8_t { kClosed, kIdle, kLent };
  struct Slot {
    ChainEncoder chain;
    State state = State::kClosed;
    uint64_t last_request = 0;  // the value of `requests_` when it was last lent
  };

  Slot* Choose(int level);
  void CloseAll();

  std::vector<Slot> slots_;
  uint64_t requests_ = 0;  // since the pool was last idle
  uint64_t requests_at_tick_ = 0, active_us_ = 0;
};

}  // namespace dwcp
