#include "crypto/gcm.h"

#include <openssl/crypto.h>
#include <openssl/hmac.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <cstring>

#include "crypto/gcm_library.h"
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

// The copy stays in the nearest cache. The next page is fetched while the cipher runs, in halves,
// because the processor can wait for only so many cache lines at once.
void UpdateFromCopies(GcmCipher* cipher, const CipherSpan& part) {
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
      Require(cipher->Update(copy + half, part.data + i * kPageBytes + half, kHalfBytes));
    }
  }
}

void UpdateFromPages(GcmCipher* cipher, const CipherSpan& part) {
  if (part.may_pages_change && !cipher->reads_plaintext_once())
    return UpdateFromCopies(cipher, part);
  for (size_t i = 0; i < part.size / kPageBytes; i++)
    Require(cipher->Update(part.pages[i], part.data + i * kPageBytes, kPageBytes));
}

}  // namespace

CipherKey::~CipherKey() { OPENSSL_cleanse(bytes.data(), bytes.size()); }

GcmContext::GcmContext() : GcmContext(GcmLibraries().front()) {}

GcmContext::GcmContext(const GcmLibrary& library) : cipher_(library.create()) {}

GcmContext::~GcmContext() = default;

void GcmContext::SetKey(const CipherKey& key, bool for_encryption) {
  Require(cipher_->SetKey(key, for_encryption));
}

void GcmContext::Run(const uint8_t* nonce, const CipherSpan& associated, const CipherSpan* parts,
                     size_t count) {
  Require(cipher_->Begin(nonce, associated.data, associated.size));
  for (const CipherSpan* part = parts; part < parts + count; part++) {
    if (part->size == 0) continue;
    if (part->pages != nullptr) {
      UpdateFromPages(cipher_.get(), *part);
    } else {
      Require(cipher_->Update(part->from ? part->from : part->data, part->data, part->size));
    }
  }
}

void GcmContext::Encrypt(const uint8_t* nonce, const CipherSpan& associated,
                         const CipherSpan* parts, size_t count, uint8_t* tag) {
  Run(nonce, associated, parts, count);
  Require(cipher_->Tag(tag));
}

bool GcmContext::Decrypt(const uint8_t* nonce, const CipherSpan& associated,
                         const CipherSpan* parts, size_t count, const uint8_t* tag) {
  Run(nonce, associated, parts, count);
  return cipher_->Check(tag);
}

void HmacSha256(const uint8_t* key, size_t key_bytes, const char* label, uint8_t* out) {
  unsigned int size = 0;
  const unsigned char* done =
      HMAC(EVP_sha256(), key, static_cast<int>(key_bytes),
           reinterpret_cast<const unsigned char*>(label), std::strlen(label), out, &size);
  Require(done != nullptr && size == 32);
}

}  // namespace dwcp
