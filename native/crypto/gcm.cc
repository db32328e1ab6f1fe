#include "crypto/gcm.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <cstring>

#include "memory/region.h"

namespace dwcp {
namespace {

// These calls fail only for lack of memory or through a bug. The process aborts, because going on
// could send plaintext.
void Require(bool is_done) {
  if (is_done) return;
  std::fputs("dwcp: a cryptographic operation failed\n", stderr);
  std::abort();
}

// `from` and `to` are equal, or do not overlap. Input without an output is associated data.
void Update(EVP_CIPHER_CTX* context, const uint8_t* from, uint8_t* to, size_t bytes) {
  int written = 0;
  Require(EVP_CipherUpdate(context, to, &written, from, static_cast<int>(bytes)) == 1);
}

// When decrypting, returns whether the tag is right.
bool Finish(EVP_CIPHER_CTX* context) {
  uint8_t none[kAuthTagBytes];
  int written = 0;
  return EVP_CipherFinal_ex(context, none, &written) == 1;
}

// The copy stays in the nearest cache. The next page is fetched while the cipher runs, in halves,
// because the processor can wait for only so many cache lines at once.
void UpdateFromCopies(EVP_CIPHER_CTX* context, const CipherSpan& part) {
  constexpr size_t kLineBytes = 64, kHalfBytes = kPageBytes / 2;
  constexpr int kIntoSecondCache = 2;
  alignas(kLineBytes) uint8_t copy[kPageBytes];
  const size_t count = part.size / kPageBytes;
  for (size_t i = 0; i < count; i++) {
    std::memcpy(copy, part.pages[i], kPageBytes);
    const uint8_t* const next = part.pages[std::min(i + 1, count - 1)];
    for (size_t half = 0; half < kPageBytes; half += kHalfBytes) {
      for (size_t at = half; at < half + kHalfBytes; at += kLineBytes)
        __builtin_prefetch(next + at, 0, kIntoSecondCache);
      Update(context, copy + half, part.data + i * kPageBytes + half, kHalfBytes);
    }
  }
}

void UpdateFromPages(EVP_CIPHER_CTX* context, const CipherSpan& part) {
  if (part.may_pages_change) return UpdateFromCopies(context, part);
  for (size_t i = 0; i < part.size / kPageBytes; i++)
    Update(context, part.pages[i], part.data + i * kPageBytes, kPageBytes);
}

}  // namespace

CipherKey::~CipherKey() { OPENSSL_cleanse(bytes.data(), bytes.size()); }

GcmContext::GcmContext() : context_(EVP_CIPHER_CTX_new()) { Require(context_ != nullptr); }

GcmContext::~GcmContext() { EVP_CIPHER_CTX_free(context_); }

void GcmContext::SetKey(const CipherKey& key, bool for_encryption) {
  const EVP_CIPHER* cipher = key.size == 32 ? EVP_aes_256_gcm() : EVP_aes_128_gcm();
  Require(EVP_CipherInit_ex(context_, cipher, nullptr, key.bytes.data(), nullptr,
                            for_encryption ? 1 : 0) == 1);
}

void GcmContext::Run(const uint8_t* nonce, const CipherSpan& associated, const CipherSpan* parts,
                     size_t count) {
  Require(EVP_CipherInit_ex(context_, nullptr, nullptr, nullptr, nonce, -1) == 1);
  if (associated.size > 0) Update(context_, associated.data, nullptr, associated.size);
  for (const CipherSpan* part = parts; part < parts + count; part++) {
    if (part->size == 0) continue;
    if (part->pages != nullptr) {
      UpdateFromPages(context_, *part);
    } else {
      Update(context_, part->from ? part->from : part->data, part->data, part->size);
    }
  }
}

void GcmContext::Encrypt(const uint8_t* nonce, const CipherSpan& associated,
                         const CipherSpan* parts, size_t count, uint8_t* tag) {
  Run(nonce, associated, parts, count);
  Require(Finish(context_));
  Require(EVP_CIPHER_CTX_ctrl(context_, EVP_CTRL_GCM_GET_TAG, kAuthTagBytes, tag) == 1);
}

bool GcmContext::Decrypt(const uint8_t* nonce, const CipherSpan& associated,
                         const CipherSpan* parts, size_t count, const uint8_t* tag) {
  Run(nonce, associated, parts, count);
  uint8_t wanted[kAuthTagBytes];
  std::memcpy(wanted, tag, sizeof wanted);
  Require(EVP_CIPHER_CTX_ctrl(context_, EVP_CTRL_GCM_SET_TAG, kAuthTagBytes, wanted) == 1);
  return Finish(context_);
}

void HmacSha256(const uint8_t* key, size_t key_bytes, const char* label, uint8_t* out) {
  unsigned int size = 0;
  const unsigned char* done =
      HMAC(EVP_sha256(), key, static_cast<int>(key_bytes),
           reinterpret_cast<const unsigned char*>(label), std::strlen(label), out, &size);
  Require(done != nullptr && size == 32);
}

}  // namespace dwcp
