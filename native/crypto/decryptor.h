// Authenticates and decrypts the frames of one direction of one session, and detects repeated
// nonces across all streams. Decrypt and Mark are separate: many threads decrypt at once, but
// frames are marked in the order in which they take effect.
//
// A chunk that is resent on another stream is the identical frame, so its nonce may repeat if the
// chunk is a duplicate (see Stream::OnChunk). Any other repeated nonce is a replay.
#pragma once
#include <memory>
#include <mutex>

#include "core/replay_window.h"
#include "crypto/key_chain.h"
#include "crypto/nonce.h"

namespace dwcp {

class Decryptor {
 public:
  Decryptor(const uint8_t* secret, size_t key_bytes);

  // Decrypts in place. Returns false for a wrong tag; the parts are then garbage, and the keys have
  // not advanced. Thread-safe.
  bool Decrypt(const uint8_t* nonce, const CipherSpan& associated, const CipherSpan* parts,
               size_t count, const uint8_t* tag);
  // Marks a decrypted frame's nonce as seen. Returns false if it was seen before. Not thread-safe.
  bool Mark(const uint8_t* nonce);

 private:
  static constexpr uint32_t kContexts = 16;
  struct Context {
    std::mutex mutex;
    std::unique_ptr<GcmContext> gcm;
    int64_t generation = -1;
  };

  bool IsKept(uint32_t generation) const {
    return generation <= newest_ && generation + kKeysKept > newest_;
  }
  Context* Take(std::unique_lock<std::mutex>* held);
  bool Prepare(Context* context, uint32_t generation);
  void AdvanceKeys(uint32_t generation);

  std::mutex keys_mutex_;
  KeyChain chain_;
  std::array<CipherKey, kKeysKept> keys_;
  uint32_t newest_ = 0;  // one more than the highest generation received
  std::array<Context, kContexts> contexts_;

  SeenNonces seen_{kLanes};
};

}  // namespace dwcp
