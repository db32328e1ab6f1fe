// The key ratchet for one direction of a link. Each key encrypts a limited amount of data, and then
// the next key is derived from the secret without a handshake. Both sides derive the same keys, and
// each nonce contains its key's generation.
#pragma once
#include "crypto/gcm.h"

namespace dwcp {

constexpr size_t kLinkSecretBytes = 32;

class KeyChain {
 public:
  KeyChain(const uint8_t* secret, size_t key_bytes);
  ~KeyChain();  // zeroes the key material
  KeyChain(const KeyChain&) = delete;
  KeyChain& operator=(const KeyChain&) = delete;

  // Returns the next generation's key, starting with generation 0.
  CipherKey Next();

 private:
  std::array<uint8_t, kLinkSecretBytes> secret_;
  size_t key_bytes_;
};

}  // namespace dwcp
