// A 16-byte hash by which two hosts find equal pages: GMAC as a keyed universal hash. Two different
// pages collide with a chance below 2^-119, provided that whoever wrote them did not know the key.
// A new key is therefore drawn for each exchange of hashes, after the pages were written, and only
// the two agents learn it.
#pragma once
#include <openssl/evp.h>

#include <cstddef>
#include <cstdint>

namespace dwcp {

constexpr size_t kPageHashBytes = 16;
constexpr size_t kPageHashKeyBytes = 16;

class PageHasher {
 public:
  explicit PageHasher(const uint8_t* key);
  ~PageHasher();
  PageHasher(const PageHasher&) = delete;
  PageHasher& operator=(const PageHasher&) = delete;
  void Hash(const uint8_t* page, uint8_t* out);

 private:
  EVP_CIPHER_CTX* context_;
};

}  // namespace dwcp
