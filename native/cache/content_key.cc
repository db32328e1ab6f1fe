#include "cache/content_key.h"

#include <openssl/core_names.h>
#include <openssl/crypto.h>

#include <cerrno>
#include <cstring>
#include <system_error>

#include "crypto/gcm.h"
#include "memory/region.h"

namespace dwcp {
namespace {

void Require(bool is_done) {
  if (!is_done) throw std::system_error(ENOTSUP, std::generic_category(), "HMAC-SHA-256");
}

uint64_t Rotated(uint64_t word, int bits) { return word << bits | word >> (64 - bits); }

void SipRound(uint64_t* v) {
  v[0] += v[1];
  v[1] = Rotated(v[1], 13) ^ v[0];
  v[0] = Rotated(v[0], 32);
  v[2] += v[3];
  v[3] = Rotated(v[3], 16) ^ v[2];
  v[0] += v[3];
  v[3] = Rotated(v[3], 21) ^ v[0];
  v[2] += v[1];
  v[1] = Rotated(v[1], 17) ^ v[2];
  v[2] = Rotated(v[2], 32);
}

}  // namespace

ContentKey::ContentKey(const uint8_t* secret, size_t bytes) {
  uint8_t derived[32];
  HmacSha256(secret, bytes, "dwcp content page", derived);
  EVP_MAC* hmac = EVP_MAC_fetch(nullptr, "HMAC", nullptr);
  if (hmac != nullptr) page_mac_.reset(EVP_MAC_CTX_new(hmac));
  EVP_MAC_free(hmac);
  char digest[] = "SHA256";
  const OSSL_PARAM parameters[] = {
      OSSL_PARAM_construct_utf8_string(OSSL_MAC_PARAM_DIGEST, digest, 0),
      OSSL_PARAM_construct_end()};
  Require(page_mac_ && EVP_MAC_init(page_mac_.get(), derived, sizeof derived, parameters) == 1);
  HmacSha256(secret, bytes, "dwcp content fingerprint", derived);
  std::memcpy(fingerprint_key_.data(), derived, sizeof fingerprint_key_);
  HmacSha256(secret, bytes, "dwcp content tenant", derived);
  std::memcpy(tenant_.data(), derived, tenant_.size());
  OPENSSL_cleanse(derived, sizeof derived);
}

ContentKey::~ContentKey() { OPENSSL_cleanse(fingerprint_key_.data(), sizeof fingerprint_key_); }

ContentHash ContentKey::Hash(const uint8_t* page) const {
  ContentHash hash{};
  size_t size = 0;
  const Mac mac(EVP_MAC_CTX_dup(page_mac_.get()), EVP_MAC_CTX_free);
  Require(mac && EVP_MAC_update(mac.get(), page, kPageBytes) == 1 &&
          EVP_MAC_final(mac.get(), hash.data(), &size, hash.size()) == 1);
  return hash;
}

uint64_t ContentKey::Fingerprint(PageCrc crc) const {
  const uint64_t k0 = fingerprint_key_[0];
  const uint64_t k1 = fingerprint_key_[1];
  uint64_t v[4] = {k0 ^ 0x736f6d6570736575u, k1 ^ 0x646f72616e646f6du, k0 ^ 0x6c7967656e657261u,
                   k1 ^ 0x7465646279746573u};
  // SipHash of an 8-byte message takes two words: the message, then its length in the top byte.
  for (const uint64_t word : {uint64_t{crc}, uint64_t{8} << 56}) {
    v[3] ^= word;
    SipRound(v);
    SipRound(v);
    v[0] ^= word;
  }
  v[2] ^= 0xff;
  for (int i = 0; i < 4; i++) SipRound(v);
  return v[0] ^ v[1] ^ v[2] ^ v[3];
}

}  // namespace dwcp
