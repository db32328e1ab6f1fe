// The libraries that can do AES-GCM, and the choice between them. All produce the same bytes, so
// each host chooses for itself.
#pragma once
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "crypto/gcm.h"

namespace dwcp {

// One library's cipher for one key and direction. A frame is Begin, any number of Updates, and then
// Tag or Check. Every call returns false if the library refuses it.
class GcmCipher {
 public:
  virtual ~GcmCipher() = default;  // wipes the key schedule
  virtual bool SetKey(const CipherKey& key, bool for_encryption) = 0;
  virtual bool Begin(const uint8_t* nonce, const uint8_t* associated, size_t bytes) = 0;
  // `from` and `to` are equal, or do not overlap.
  virtual bool Update(const uint8_t* from, uint8_t* to, size_t bytes) = 0;
  virtual bool Tag(uint8_t* tag) = 0;
  virtual bool Check(const uint8_t* tag) = 0;
  // If so, the plaintext may change during Update, and the tag still fits the ciphertext.
  virtual bool reads_plaintext_once() const { return false; }
};

struct GcmLibrary {
  std::string name;
  std::string version;
  std::unique_ptr<GcmCipher> (*create)();
  double bytes_per_sec = 0;  // on one core, with a 128-bit key
};

GcmLibrary OpenSslGcm();
// Empty if the CPU lacks the instructions.
std::optional<GcmLibrary> Vaes256Gcm();
std::optional<GcmLibrary> Vaes512Gcm();

// The usable libraries, of which links use the first. The first call measures them, for about a
// millisecond: which is faster depends on the CPU and on OpenSSL's version. Thread-safe.
const std::vector<GcmLibrary>& GcmLibraries();

}  // namespace dwcp
