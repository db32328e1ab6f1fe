// AES-GCM for frames, by the fastest library that this host has (gcm_library.h). Keys are wiped
// when they are destroyed.
#pragma once
#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>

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
  // If set, the input is read from here, and `data` only takes the output. The two must not
  // overlap, and the input must not change meanwhile.
  const uint8_t* from = nullptr;
  // If set, the input is these pages, and `data` only takes the output. That is fastest if the
  // parts before this one fill whole blocks of 16 bytes.
  const uint8_t* const* pages = nullptr;
  // If so, the cipher reads a private copy of each page.
  bool may_pages_change = true;
};

class GcmCipher;
struct GcmLibrary;

// A cipher context for one key, to either encrypt or decrypt many frames. Not thread-safe.
class GcmContext {
 public:
  GcmContext();
  explicit GcmContext(const GcmLibrary& library);
  ~GcmContext();
  GcmContext(const GcmContext&) = delete;
  GcmContext& operator=(const GcmContext&) = delete;

  void SetKey(const SealKey& key, bool for_sealing);
  // Encrypts the parts as one continuous text.
  void Seal(const uint8_t* nonce, const SealPart& associated, const SealPart* parts, size_t count,
            uint8_t* tag);
  // Decrypts the parts. Returns false if authentication fails; the parts are then garbage.
  bool Open(const uint8_t* nonce, const SealPart& associated, const SealPart* parts, size_t count,
            const uint8_t* tag);

 private:
  void Run(const uint8_t* nonce, const SealPart& associated, const SealPart* parts, size_t count);

  const std::unique_ptr<GcmCipher> cipher_;
};

// HMAC-SHA-256 of a label, for key derivation. `out` takes 32 bytes.
void HmacSha256(const uint8_t* key, size_t key_bytes, const char* label, uint8_t* out);

}  // namespace dwcp
