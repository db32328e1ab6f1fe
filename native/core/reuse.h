// The rules for reusing what was already sent: a page as a delta base, or an encrypted frame.
#pragma once
#include <cstdint>

namespace dwcp {

// Whether a page sent in chunk `seq` may be referenced by a delta or a duplicate page. Only an
// acknowledged version is certain to be at the peer.
constexpr bool MayUseAsBase(uint64_t seq, uint64_t acked_seq) { return seq <= acked_seq; }

// A retransmitted chunk is the identical frame, so a repeated nonce is legitimate if the receiver
// already has that chunk. Otherwise the frame is a replay, or too old to be distinguished from one.
constexpr bool IsReplay(bool is_fresh_nonce, bool is_held_chunk) {
  return !is_fresh_nonce && !is_held_chunk;
}

// Whether a frame must be re-encrypted before it is sent: the key has been rotated, or its nonce is
// half a replay window old. The other half allows for frames that overtake it on other streams.
constexpr bool NeedsReencryption(uint64_t later_keys, uint64_t later_nonces, uint64_t window) {
  return later_keys > 0 || later_nonces >= window / 2;
}

}  // namespace dwcp
