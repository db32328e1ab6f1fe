// Encrypts and authenticates the frames of one direction of one session. Thread-safe: a
// thread locks a free lane and takes that lane's next counter, so no two encryptions share a nonce.
//
// A chunk is encrypted once, when it is built, and a retransmission sends the identical bytes. It
// is re-encrypted under a new nonce only if the receiver might reject it: after the link got new
// keys, or when its nonce is about to fall out of the receiver's replay window.
#pragma once
#include <atomic>
#include <memory>
#include <mutex>
#include <vector>

#include "core/replay_window.h"
#include "crypto/key_chain.h"
#include "crypto/nonce.h"

namespace dwcp {

struct KeyUsageLimits {
  // The key is rotated after this many bytes (2^36 AES blocks). That keeps an attacker's advantage
  // below 2^-57, the same margin as in TLS 1.3.
  uint64_t bytes_per_key = uint64_t{1} << 40;
  uint64_t frames_per_lane_and_key = uint64_t{1} << 32;
};

class Encryptor {
 public:
  Encryptor(const uint8_t* secret, size_t key_bytes, KeyUsageLimits limits = {});

  // Encrypts `parts` in place. `associated` is the frame's header exactly as it will be sent.
  void EncryptChunk(const CipherSpan& associated, const CipherSpan* parts, size_t count,
                    uint8_t* nonce, uint8_t* tag);
  void EncryptSmall(const CipherSpan& associated, const CipherSpan& part, uint8_t* nonce,
                    uint8_t* tag);
  // Decrypts in place a frame that this object encrypted, so that it can be re-encrypted.
  bool Decrypt(const uint8_t* nonce, const CipherSpan& associated, const CipherSpan* parts,
               size_t count, const uint8_t* tag);
  // Whether a frame with this nonce must be re-encrypted before it is resent: it used an earlier
  // key, or the nonce counter has since advanced by half of the receiver's replay window.
  bool IsStale(const uint8_t* nonce);

 private:
  struct Lane {
    std::mutex mutex;
    std::unique_ptr<GcmContext> context;
    size_t generation = 0;
    std::atomic<uint64_t> counter{0};
    uint64_t frames = 0;  // under this generation's key
  };

  void Encrypt(uint32_t first_lane, uint32_t lanes, const CipherSpan& associated,
               const CipherSpan* parts, size_t count, uint8_t* nonce, uint8_t* tag);
  // Locks one of `lanes` nonce counters ("lanes"), starting at `first_lane`, and stores its index
  // in `taken`. If other threads hold all of them, waits for `first_lane`.
  std::unique_lock<std::mutex> Take(uint32_t first_lane, uint32_t lanes, uint32_t* taken);
  // Returns the cipher context with which this nonce counter (`lane`) encrypts `bytes` more bytes.
  // Rotates the key first if its usage limit would be exceeded.
  GcmContext& ContextFor(Lane* lane, uint64_t bytes);

  KeyUsageLimits limits_;
  std::mutex keys_mutex_;
  KeyChain chain_;
  std::vector<CipherKey> keys_;  // by generation: one for each `bytes_per_key`
  uint64_t bytes_ = 0;           // under the current key
  std::array<Lane, kLanes> lanes_;
};

}  // namespace dwcp
