// AES-GCM over OpenSSL's EVP interface.
//
// The addon is compiled against Node's OpenSSL headers and does not link libcrypto, so its EVP
// calls resolve to the library that the running Node uses. Linking the system's libcrypto too would
// put two copies into one process, and the dynamic linker would decide which one is called.
// Standalone programs (fuzzers, benchmarks) link libssl-dev instead. Only functions common to
// BoringSSL and every OpenSSL since 1.1 are used.
#include <openssl/crypto.h>
#include <openssl/evp.h>

#include <cstring>

#include "crypto/gcm_library.h"

namespace dwcp {
namespace {

class OpenSslCipher final : public GcmCipher {
 public:
  ~OpenSslCipher() override { EVP_CIPHER_CTX_free(context_); }

  bool SetKey(const CipherKey& key, bool for_encryption) override {
    const EVP_CIPHER* cipher = key.size == 32 ? EVP_aes_256_gcm() : EVP_aes_128_gcm();
    return context_ != nullptr && EVP_CipherInit_ex(context_, cipher, nullptr, key.bytes.data(),
                                                    nullptr, for_encryption ? 1 : 0) == 1;
  }

  bool Begin(const uint8_t* nonce, const uint8_t* associated, size_t bytes) override {
    // EVP takes input without an output as associated data.
    return EVP_CipherInit_ex(context_, nullptr, nullptr, nullptr, nonce, -1) == 1 &&
           (bytes == 0 || Update(associated, nullptr, bytes));
  }

  bool Update(const uint8_t* from, uint8_t* to, size_t bytes) override {
    int written = 0;
    return EVP_CipherUpdate(context_, to, &written, from, static_cast<int>(bytes)) == 1;
  }

  bool Tag(uint8_t* tag) override {
    return Finish() && EVP_CIPHER_CTX_ctrl(context_, EVP_CTRL_GCM_GET_TAG, kAuthTagBytes, tag) == 1;
  }

  bool Check(const uint8_t* tag) override {
    uint8_t wanted[kAuthTagBytes];
    std::memcpy(wanted, tag, sizeof wanted);
    return EVP_CIPHER_CTX_ctrl(context_, EVP_CTRL_GCM_SET_TAG, kAuthTagBytes, wanted) == 1 &&
           Finish();
  }

 private:
  bool Finish() {
    uint8_t none[kAuthTagBytes];
    int written = 0;
    return EVP_CipherFinal_ex(context_, none, &written) == 1;
  }

  EVP_CIPHER_CTX* const context_ = EVP_CIPHER_CTX_new();
};

std::unique_ptr<GcmCipher> Create() { return std::make_unique<OpenSslCipher>(); }

}  // namespace

GcmLibrary OpenSslGcm() {
  // The text reads "OpenSSL 3.0.19 27 Jan 2026".
  const std::string text = OpenSSL_version(OPENSSL_VERSION);
  const size_t start = text.find(' ') + 1;
  return {"OpenSSL", text.substr(start, text.find(' ', start) - start), Create};
}

}  // namespace dwcp
