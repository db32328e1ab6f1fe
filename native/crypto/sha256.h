// SHA-256 over OpenSSL. Calls throw std::system_error.
#pragma once
#include <openssl/evp.h>
#include <openssl/sha.h>

#include <cerrno>
#include <memory>
#include <string>
#include <system_error>

namespace dwcp {

class Sha256 {
 public:
  Sha256() { Require(context_ && EVP_DigestInit_ex(context_.get(), EVP_sha256(), nullptr) == 1); }
  void Add(const void* bytes, size_t count) {
    Require(EVP_DigestUpdate(context_.get(), bytes, count) == 1);
  }
  std::string Finish() {
    unsigned char digest[SHA256_DIGEST_LENGTH];
    Require(EVP_DigestFinal_ex(context_.get(), digest, nullptr) == 1);
    return {digest, digest + sizeof digest};
  }

 private:
  static void Require(bool is_done) {
    if (!is_done) throw std::system_error(ENOTSUP, std::generic_category(), "SHA-256");
  }
  const std::unique_ptr<EVP_MD_CTX, decltype(&EVP_MD_CTX_free)> context_{EVP_MD_CTX_new(),
                                                                         EVP_MD_CTX_free};
};

}  // namespace dwcp
