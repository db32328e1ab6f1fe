#include "crypto/gcm_library.h"

#include <openssl/evp.h>

#include <algorithm>
#include <chrono>
#include <cstdlib>
#include <cstring>

namespace dwcp {
namespace {

constexpr size_t kTrialBytes = 48 * 1024;
// The fastest of this many runs counts, so that a busy host does not sway the choice.
constexpr int kTrialRuns = 12;
// A second library is used only if it is clearly faster.
constexpr double kGainMin = 1.1;

// Encrypts a fixed text, and raises the library's rate if this run was its fastest. Returns the
// ciphertext with its tag, or nothing if the library refuses, as libgcrypt does in FIPS mode.
std::vector<uint8_t> Try(GcmLibrary* library) {
  SealKey key;
  key.size = 16;
  const uint8_t nonce[kNonceBytes] = {};
  std::vector<uint8_t> text(kTrialBytes + kSealTagBytes);
  const std::unique_ptr<GcmCipher> cipher = library->create();
  if (!cipher->SetKey(key, true)) return {};
  const auto start = std::chrono::steady_clock::now();
  if (!cipher->Begin(nonce, nonce, sizeof nonce) ||
      !cipher->Update(text.data(), text.data(), kTrialBytes) || !cipher->Tag(&text[kTrialBytes])) {
    return {};
  }
  const std::chrono::duration<double> took = std::chrono::steady_clock::now() - start;
  if (took.count() > 0) {
    library->bytes_per_sec = std::max(library->bytes_per_sec, kTrialBytes / took.count());
  }
  return text;
}

// An operator may have to keep all cryptography in one certified library.
bool IsOpenSslRequired() {
#if OPENSSL_VERSION_MAJOR >= 3
  if (EVP_default_properties_is_fips_enabled(nullptr) == 1) return true;
#endif
  const char* wish = std::getenv("DWCP_AES_GCM");
  return wish != nullptr && std::strcmp(wish, "openssl") == 0;
}

std::vector<GcmLibrary> Rank() {
  GcmLibrary openssl = OpenSslGcm();
  std::optional<GcmLibrary> gcrypt = IsOpenSslRequired() ? std::nullopt : GcryptGcm();
  for (int run = 0; run < kTrialRuns; run++) {
    const std::vector<uint8_t> expected = Try(&openssl);
    if (gcrypt && (expected.empty() || Try(&*gcrypt) != expected)) gcrypt.reset();
  }
  if (!gcrypt) return {openssl};
  if (gcrypt->bytes_per_sec > openssl.bytes_per_sec * kGainMin) return {*gcrypt, openssl};
  return {openssl, *gcrypt};
}

}  // namespace

const std::vector<GcmLibrary>& GcmLibraries() {
  // Never destroyed, because I/O threads may still run while the process exits.
  static const auto* const ranked = new std::vector<GcmLibrary>(Rank());
  return *ranked;
}

}  // namespace dwcp
