// AES-GCM over OpenSSL's EVP interface. Keys are wiped when they are destroyed.
//
// The addon is compiled against Node's OpenSSL headers and does not link libcrypto, so its EVP
// calls resolve to the library that the running Node uses. Linking the system's libcrypto too would
// put two copies into one process, and the dynamic linker would decide which one is called.
// Standalone programs (fuzzers, benchmarks) link libssl-dev instead. Only functions common to
// BoringSSL and every OpenSSL since 1.1 are used.
#pragma once
#include <openssl/evp.h>

#include <array>
#include <cstddef>
#include <cstdint>

namespace dwcp {

constexpr size_t kNonceBytes = 12;
constexpr size_t kSealTagBytes = 16;

struct SealKey {
  SealKey() = default;
  SealKey(const SealKey&) = default;
  SealKey& operator=(const SealKey&) = default;
  ~SealKey();  // zeroes the key material

  std::array<uint8_t, 32> bytes{};
  size_t size = 0;  // 16 or 32
};

struct SealPart {
  uint8_t* data;
  size_t size;
};

// A cipher context for one key, to either encrypt or decrypt many frames. Not thread-safe.
class GcmContext {
 public:
  GcmContext();
  ~GcmContext();  // OpenSSL wipes the key schedule
  GcmContext(const GcmContext&) = delete;
  GcmContext& operator=(const GcmContext&) = delete;

  void SetKey(const SealKey& key, bool for_sealing);
  // Encrypts the parts in place, as one continuous text.
  void Seal(const uint8_t* nonce, const SealPart& associated, const SealPart* parts, size_t count,
            uint8_t* tag);
  // Decrypts the parts in place. Returns false if authentication fails; the parts are then garbage.
  bool Open(const uint8_t* nonce, const SealPart& associated, const SealPart* parts, size_t count,
            const uint8_t* tag);

 private:
  void Update(const SealPart& part, bool is_text);

  EVP_CIPHER_CTX* context_;
  bool for_sealing_ = false;
};

// HMAC-SHA-256 of a label, for key derivation. `out` takes 32 bytes.
void HmacSha256(const uint8_t* key, size_t key_bytes, const char* label, uint8_t* out);

}  // namespace dwcp
