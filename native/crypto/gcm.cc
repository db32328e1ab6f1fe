#include "crypto/gcm.h"

#include <openssl/crypto.h>
#include <openssl/hmac.h>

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

// The copy stays in the nearest cache, and the slow stores into `data` overlap with the cipher.
// `before` is the frame's length so far. A call that ends inside a block is a tenth slower, so each
// page's last bytes wait for the next page.
void UpdateFromPages(GcmCipher* cipher, const SealPart& part, size_t before) {
  constexpr size_t kBlockBytes = 16, kLineBytes = 64, kPrefetchedBytes = 1024;
  alignas(kLineBytes) uint8_t scratch[kLineBytes + kPageBytes];
  uint8_t* const copy = scratch + kLineBytes;
  const size_t count = part.size / kPageBytes, odd = before % kBlockBytes;
  for (size_t i = 0; i < count; i++) {
    const size_t waited = i > 0 ? odd : 0, waits = i + 1 < count ? odd : 0;
    std::memcpy(copy - waited, copy + kPageBytes - waited, waited);
    std::memcpy(copy, part.pages[i], kPageBytes);
    for (size_t at = 0; i + 1 < count && at < kPrefetchedBytes; at += kLineBytes)
      __builtin_prefetch(part.pages[i + 1] + at);
    Require(cipher->Update(copy - waited, part.data + i * kPageBytes - waited,
                           waited + kPageBytes - waits));
  }
}

}  // namespace

SealKey::~SealKey() { OPENSSL_cleanse(bytes.data(), bytes.size()); }

GcmContext::GcmContext() : GcmContext(GcmLibraries().front()) {}

GcmContext::GcmContext(const GcmLibrary& library) : cipher_(library.create()) {}

GcmContext::~GcmContext() = default;

void GcmContext::SetKey(const SealKey& key, bool for_sealing) {
  Require(cipher_->SetKey(key, for_sealing));
}

void GcmContext::Run(const uint8_t* nonce, const SealPart& associated, const SealPart* parts,
                     size_t count) {
  Require(cipher_->Begin(nonce, associated.data, associated.size));
  size_t before = 0;
  for (const SealPart* part = parts; part < parts + count; before += part++->size) {
    if (part->size == 0) continue;
    if (part->pages != nullptr) {
      UpdateFromPages(cipher_.get(), *part, before);
    } else {
      Require(cipher_->Update(part->from ? part->from : part->data, part->data, part->size));
    }
  }
}

void GcmContext::Seal(const uint8_t* nonce, const SealPart& associated, const SealPart* parts,
                      size_t count, uint8_t* tag) {
  Run(nonce, associated, parts, count);
  Require(cipher_->Tag(tag));
}

bool GcmContext::Open(const uint8_t* nonce, const SealPart& associated, const SealPart* parts,
                      size_t count, const uint8_t* tag) {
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
