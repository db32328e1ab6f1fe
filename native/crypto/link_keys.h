// The encryption state for both directions of one session of a link.
#pragma once
#include "crypto/decryptor.h"
#include "crypto/encryptor.h"

namespace dwcp {

struct LinkKeys {
  LinkKeys(const uint8_t* send_secret, const uint8_t* receive_secret, size_t key_bytes,
           KeyUsageLimits limits = {})
      : key_bytes(key_bytes),
        encryptor(send_secret, key_bytes, limits),
        decryptor(receive_secret, key_bytes) {}

  const size_t key_bytes;
  Encryptor encryptor;
  Decryptor decryptor;
};

}  // namespace dwcp
