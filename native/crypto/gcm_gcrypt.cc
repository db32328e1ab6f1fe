// AES-GCM by the host's libgcrypt, which uses VAES on CPUs where Node's OpenSSL does not.
//
// The library is loaded at run time, and the few names needed from it are declared here. They are
// part of the ABI of libgcrypt.so.20. So the build needs no headers, and a package built on one
// machine uses whatever each host has.
#include <dlfcn.h>

#include "crypto/gcm_library.h"

namespace dwcp {
namespace {

constexpr int kAes128 = 7;  // GCRY_CIPHER_AES128
constexpr int kAes256 = 9;  // GCRY_CIPHER_AES256
constexpr int kGcm = 9;     // GCRY_CIPHER_MODE_GCM

using Handle = struct gcry_cipher_handle*;
using Error = unsigned int;  // 0 is success

struct Gcrypt {
  const char* (*check_version)(const char* least);
  Error (*open)(Handle* handle, int algorithm, int mode, unsigned int flags);
  void (*close)(Handle handle);
  Error (*setkey)(Handle handle, const void* key, size_t bytes);
  Error (*setiv)(Handle handle, const void* nonce, size_t bytes);
  Error (*authenticate)(Handle handle, const void* associated, size_t bytes);
  Error (*encrypt)(Handle handle, void* to, size_t to_bytes, const void* from, size_t from_bytes);
  Error (*decrypt)(Handle handle, void* to, size_t to_bytes, const void* from, size_t from_bytes);
  Error (*gettag)(Handle handle, void* tag, size_t bytes);
  Error (*checktag)(Handle handle, const void* tag, size_t bytes);
};

// Filled by Load, before the first cipher is created.
Gcrypt gcry;

// Returns the library's version, or null if it cannot be used. It is never unloaded.
const char* Load() {
  void* const library = dlopen("libgcrypt.so.20", RTLD_NOW | RTLD_LOCAL);
  if (library == nullptr) return nullptr;
  const auto find = [library](auto& function, const char* name) {
    function = reinterpret_cast<std::remove_reference_t<decltype(function)>>(dlsym(library, name));
    return function != nullptr;
  };
  const bool is_complete =
      find(gcry.check_version, "gcry_check_version") && find(gcry.open, "gcry_cipher_open") &&
      find(gcry.close, "gcry_cipher_close") && find(gcry.setkey, "gcry_cipher_setkey") &&
      find(gcry.setiv, "gcry_cipher_setiv") &&
      find(gcry.authenticate, "gcry_cipher_authenticate") &&
      find(gcry.encrypt, "gcry_cipher_encrypt") && find(gcry.decrypt, "gcry_cipher_decrypt") &&
      find(gcry.gettag, "gcry_cipher_gettag") && find(gcry.checktag, "gcry_cipher_checktag");
  // This call also initializes the library. Releases before 1.10 have no code for VAES.
  return is_complete ? gcry.check_version("1.10.0") : nullptr;
}

class GcryptCipher final : public GcmCipher {
 public:
  ~GcryptCipher() override { gcry.close(handle_); }

  bool SetKey(const CipherKey& key, bool for_encryption) override {
    for_encryption_ = for_encryption;
    // A handle serves one key size.
    gcry.close(handle_);
    handle_ = nullptr;
    return gcry.open(&handle_, key.size == 32 ? kAes256 : kAes128, kGcm, 0) == 0 &&
           gcry.setkey(handle_, key.bytes.data(), key.size) == 0;
  }

  bool Begin(const uint8_t* nonce, const uint8_t* associated, size_t bytes) override {
    return gcry.setiv(handle_, nonce, kNonceBytes) == 0 &&
           (bytes == 0 || gcry.authenticate(handle_, associated, bytes) == 0);
  }

  bool Update(const uint8_t* from, uint8_t* to, size_t bytes) override {
    return (for_encryption_ ? gcry.encrypt : gcry.decrypt)(handle_, to, bytes, from, bytes) == 0;
  }

  bool Tag(uint8_t* tag) override { return gcry.gettag(handle_, tag, kAuthTagBytes) == 0; }

  bool Check(const uint8_t* tag) override {
    return gcry.checktag(handle_, tag, kAuthTagBytes) == 0;
  }

 private:
  Handle handle_ = nullptr;
  bool for_encryption_ = false;
};

std::unique_ptr<GcmCipher> Create() { return std::make_unique<GcryptCipher>(); }

}  // namespace

std::optional<GcmLibrary> GcryptGcm() {
  static const char* const version = Load();
  if (version == nullptr) return std::nullopt;
  return GcmLibrary{"libgcrypt", version, Create};
}

}  // namespace dwcp
