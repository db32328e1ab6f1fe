// AES-GCM for frames, over OpenSSL's EVP interface. Keys are wiped when they are destroyed.
//
// The addon is compiled against Node's OpenSSL headers and does not link libcrypto, so its EVP
// calls resolve to the library that the running Node uses. Linking the system's libcrypto too would
// put two copies into one process, and the dynamic linker would decide which one is called.
// Standalone programs, such as the fuzzers, link libssl-dev instead. Only functions common to
// BoringSSL and every OpenSSL since 1.1 are used.
#pragma once
#include <array>
#include <cstddef>
#include <cstdint>

struct evp_cipher_ctx_st;

namespace dwcp {

constexpr size_t kNonceBytes = 12;
constexpr size_t kAuthTagBytes = 16;

struct CipherKey {
  CipherKey() = default;
  CipherKey(const CipherKey&) = default;
  CipherKey& operator=(const CipherKey&) = default;
  ~CipherKey();  // zeroes the key material

  std::array<uint8_t, 32> bytes{};
  size_t size = 0;  // 16 or 32
};

struct CipherSpan {
  uint8_t* data;
  size_t size;
  // If set, the input is read from here, and `data` only takes the output. The two must not
  // overlap, and the input must not change meanwhile.
  const uint8_t* from = nullptr;
  // If set, the input is these pages, and `data` only takes the output. That is fastest if the
  // parts before this one fill whole blocks of 16 bytes.
  const uint8_t* const* pages = nullptr;
  // If so, OpenSSL gets a private copy of each page, because it might read its input twice.
  bool may_pages_change = true;
};

// A cipher context for one key, to either encrypt or decrypt many frames. Not thread-safe.
class GcmContext {
 public:
  GcmContext();
  ~GcmContext();
  GcmContext(const GcmContext&) = delete;
  GcmContext& operator=(const GcmContext&) = delete;

  void SetKey(const CipherKey& key, bool for_encryption);
  // Encrypts the parts as one continuous text.
  void Encrypt(const uint8_t* nonce, const CipherSpan& associated, const CipherSpan* parts,
               size_t count, uint8_t* tag);
  // Decrypts the parts. Returns false if authentication fails; the parts are then garbage.
  bool Decrypt(const uint8_t* nonce, const CipherSpan& associated, const CipherSpan* parts,
               size_t count, const uint8_t* tag);

 private:
  void Run(const uint8_t* nonce, const CipherSpan& associated, const CipherSpan* parts,
           size_t count);

  evp_cipher_ctx_st* const context_;
};

// HMAC-SHA-256 of a label, for key derivation. `out` takes 32 bytes.
void HmacSha256(const uint8_t* key, size_t key_bytes, const char* label, uint8_t* out);

}  // namespace dwcp
