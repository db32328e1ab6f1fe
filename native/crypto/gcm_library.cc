#include "crypto/gcm_library.h"

#include <openssl/evp.h>

#include <algorithm>
#include <chrono>
#include <cstdlib>
#include <cstring>
#include <utility>

namespace dwcp {
namespace {

constexpr size_t kTrialBytes = 48 * 1024;
// The libraries take turns, and most of the turns decide. A core's speed changes by a third with
// the load on its sibling, so one library's best run may be luck.
constexpr int kTrialRuns = 25;
// A further library is used only if it is clearly faster.
constexpr double kGainMin = 1.05;

struct Trial {
  std::vector<uint8_t> text;  // with its tag; empty if the library refuses
  double seconds = 0;
};

// Encrypts a fixed text, and raises the library's rate if this run was its fastest.
Trial Try(GcmLibrary* library) {
  CipherKey key;
  key.size = 16;
  const uint8_t nonce[kNonceBytes] = {};
  std::vector<uint8_t> text(kTrialBytes + kAuthTagBytes);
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
  return {std::move(text), took.count()};
}

// An operator may have to keep all cryptography in one certified library.
bool IsOpenSslRequired() {
#if OPENSSL_VERSION_MAJOR >= 3
  if (EVP_default_properties_is_fips_enabled(nullptr) == 1) return true;
#endif
  const char* requested_library = std::getenv("DWCP_AES_GCM");
  return requested_library != nullptr && std::strcmp(requested_library, "openssl") == 0;
}

// Puts `rival` first if it is clearly faster than the first, and leaves it out if their bytes
// differ.
void Challenge(std::vector<GcmLibrary>* ranked, GcmLibrary rival) {
  int wins = 0;
  for (int run = 0; run < kTrialRuns; run++) {
    const Trial expected = Try(&ranked->front());
    const Trial other = Try(&rival);
    if (expected.text.empty() || other.text != expected.text) return;
    if (other.seconds * kGainMin < expected.seconds) wins++;
  }
  ranked->insert(2 * wins > kTrialRuns ? ranked->begin() : ranked->end(), rival);
}

std::vector<GcmLibrary> Rank() {
  std::vector<GcmLibrary> ranked{OpenSslGcm()};
  // Its rate is reported even if it has no rival.
  for (int run = 0; run < kTrialRuns; run++) Try(&ranked.front());
  if (IsOpenSslRequired()) return ranked;
  for (const std::optional<GcmLibrary>& rival : {Vaes256Gcm(), Vaes512Gcm()}) {
    if (rival) Challenge(&ranked, *rival);
  }
  return ranked;
}

}  // namespace

const std::vector<GcmLibrary>& GcmLibraries() {
  // Never destroyed, because I/O threads may still run while the process exits.
  static const auto* const ranked = new std::vector<GcmLibrary>(Rank());
  return *ranked;
}

}  // namespace dwcp
