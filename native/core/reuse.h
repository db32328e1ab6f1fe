// The rules for using again what was sent before: a page as a base, a nonce, a sealed frame.
#pragma once
#include <cstdint>

namespace dwcp {

// The page sent in chunk `seq` may be the base of a delta, or the twin of another page. Only an
// acknowledged version is sure to be at the peer.
constexpr bool MayBase(uint64_t seq, uint64_t acked_seq) { return seq <= acked_seq; }

// A chunk that lost its stream comes again as the identical frame, and is then a duplicate for the
// receiver, too. A repeated frame whose chunk is new is a replay, or too late to tell from one.
constexpr bool IsReplay(bool is_fresh_nonce, bool is_held_chunk) {
  return !is_fresh_nonce && !is_held_chunk;
}

// A frame needs a new seal when a later key is in use, or its nonce is half a replay window old.
// The other half is left for the frames that overtake it.
constexpr bool IsStaleSeal(uint64_t later_keys, uint64_t later_nonces, uint64_t window) {
  return later_keys > 0 || later_nonces >= window / 2;
}

}  // namespace dwcp
