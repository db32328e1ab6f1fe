// The hash keys of the content cache, derived from a secret that one tenant's hosts share. Without
// the secret, nobody can recognise a page by its hash or craft a page for a given hash.
#pragma once
#include <openssl/evp.h>

#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>

#include "codec/content.h"

namespace dwcp {

constexpr size_t kTenantBytes = 16;
constexpr size_t kContentSecretBytesMin = 32;

class ContentKey {
 public:
  ContentKey(const uint8_t* secret, size_t bytes);
  ~ContentKey();  // zeroes the key material
  ContentKey(const ContentKey&) = delete;
  ContentKey& operator=(const ContentKey&) = delete;

  // HMAC-SHA-256 of the page.
  ContentHash Hash(const uint8_t* page) const;
  // SipHash-2-4 of the page's CRC, which is computed anyway. It is cheap enough for every page and
  // evenly distributed, but a match is only a hint.
  uint64_t Fingerprint(PageCrc crc) const;
  // Identifies the tenant that owns a cache file, without revealing the secret.
  const std::array<uint8_t, kTenantBytes>& tenant() const { return tenant_; }

 private:
  using Mac = std::unique_ptr<EVP_MAC_CTX, decltype(&EVP_MAC_CTX_free)>;

  // Already has the key. Copying it for a page takes far less time than setting one up.
  Mac page_mac_{nullptr, EVP_MAC_CTX_free};
  std::array<uint64_t, 2> fingerprint_key_;
  std::array<uint8_t, kTenantBytes> tenant_;
};

}  // namespace dwcp
