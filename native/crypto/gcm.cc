#include "crypto/gcm.h"

#include <openssl/crypto.h>
#include <openssl/hmac.h>

#include <cstdio>
#include <cstdlib>
#include <cstring>

#include "crypto/gcm_library.h"

namespace dwcp {
namespace {

// These calls fail only for lack of memory or through a bug. The process aborts, because going on
// could send plaintext.
void Require(bool is_done) {
  if (is_done) return;
  std::fputs("dwcp: a cryptographic operation failed\n", stderr);
  std::abort();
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
  for (const SealPart* part = parts; part < parts + count; part++) {
    if (part->size == 0) continue;
    Require(cipher_->Update(part->from ? part->from : part->data, part->data, part->size));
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
