#include "memory/tracking/sent_pages.h"

#include <openssl/rand.h>

#include <cerrno>
#include <cstring>
#include <system_error>

#if defined(__x86_64__)
#include <immintrin.h>
#endif

namespace dwcp {
namespace {

using Hash = SentPages::Hash;
using Keys = std::array<SentPages::Key, 2>;
constexpr size_t kWords = std::tuple_size_v<SentPages::Key>;

Hash HashScalar(const uint8_t* page, const Keys& keys) {
  Hash sums{};
  for (size_t at = 0; at < kWords; at += 2) {
    uint32_t pair[2];
    std::memcpy(pair, page + at * sizeof(uint32_t), sizeof pair);
    for (size_t k = 0; k < keys.size(); k++) {
      sums[k] += uint64_t{pair[0] + keys[k][at]} * (pair[1] + keys[k][at + 1]);
    }
  }
  return sums;
}

#if defined(__x86_64__)
__attribute__((target("avx2"))) Hash HashAvx2(const uint8_t* page, const Keys& keys) {
  __m256i sums[2] = {};
  for (size_t at = 0; at < kWords; at += 8) {
    const __m256i words = _mm256_loadu_si256(reinterpret_cast<const __m256i*>(page) + at / 8);
    for (size_t k = 0; k < keys.size(); k++) {
      const __m256i key = _mm256_loadu_si256(reinterpret_cast<const __m256i*>(&keys[k][at]));
      const __m256i pairs = _mm256_add_epi32(words, key);
      sums[k] = _mm256_add_epi64(sums[k], _mm256_mul_epu32(pairs, _mm256_srli_epi64(pairs, 32)));
    }
  }
  uint64_t lanes[2][4];
  std::memcpy(lanes, sums, sizeof lanes);
  return {lanes[0][0] + lanes[0][1] + lanes[0][2] + lanes[0][3],
          lanes[1][0] + lanes[1][1] + lanes[1][2] + lanes[1][3]};
}
#endif

}  // namespace

SentPages::SentPages(uint64_t page_count) : hashes_(page_count) {
  if (RAND_bytes(reinterpret_cast<uint8_t*>(keys_.data()), sizeof keys_) == 1) return;
  throw std::system_error(ENOTSUP, std::generic_category(), "OpenSSL gave no random bytes");
}

Hash SentPages::HashOf(const uint8_t* page) const {
#if defined(__x86_64__)
  if (__builtin_cpu_supports("avx2")) return HashAvx2(page, keys_);
#endif
  return HashScalar(page, keys_);
}

}  // namespace dwcp
