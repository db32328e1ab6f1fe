#include "memory/page_digester.h"

#include <openssl/evp.h>
#include <openssl/rand.h>

#include <array>
#include <cerrno>
#include <cstring>
#include <system_error>

#include "memory/page_kernels.h"
#include "memory/region.h"

#if defined(__x86_64__)
#include <immintrin.h>
#endif

namespace dwcp {
namespace {

// A digest combines two sums of the NH hash (from UMAC) under independent keys. One sum alone would
// collide with a chance of 2^-32, which is too high.
constexpr size_t kSums = 2;
constexpr size_t kWords = kPageBytes / sizeof(uint32_t);

using Sums = std::array<uint64_t, kSums>;
using Wide = unsigned __int128;

}  // namespace

struct PageDigester::Key {
  alignas(64) uint32_t nh[kSums][kWords];
  Wide fold[3];
};

namespace {

using Key = PageDigester::Key;

void Require(bool succeeded) {
  if (succeeded) return;
  throw std::system_error(ENOTSUP, std::generic_category(),
                          "OpenSSL failed to generate a key for page digests");
}

// Expands a 16-byte key into the long key that the digest needs, by using it as an AES-CTR key and
// taking the key stream.
std::shared_ptr<const Key> Expand(const uint8_t* short_key) {
  const auto key = std::make_shared<Key>();
  auto* bytes = reinterpret_cast<uint8_t*>(key.get());
  std::memset(bytes, 0, sizeof(Key));
  const std::unique_ptr<EVP_CIPHER_CTX, decltype(&EVP_CIPHER_CTX_free)> cipher(EVP_CIPHER_CTX_new(),
                                                                               EVP_CIPHER_CTX_free);
  constexpr uint8_t kFirstCounter[16] = {};
  int written = 0;
  Require(cipher != nullptr);
  Require(EVP_EncryptInit_ex(cipher.get(), EVP_aes_128_ctr(), nullptr, short_key, kFirstCounter) ==
          1);
  Require(EVP_EncryptUpdate(cipher.get(), bytes, &written, bytes, sizeof(Key)) == 1);
  return key;
}

Sums SumScalar(const Key& key, const void* page) {
  Sums sums{};
  for (size_t at = 0; at < kWords; at += 2) {
    uint32_t pair[2];
    std::memcpy(pair, static_cast<const uint8_t*>(page) + at * sizeof(uint32_t), sizeof pair);
    for (size_t k = 0; k < kSums; k++) {
      sums[k] += uint64_t{pair[0] + key.nh[k][at]} * (pair[1] + key.nh[k][at + 1]);
    }
  }
  return sums;
}

PageDigest Fold(const Key& key, const Sums& sums) {
  const Wide product = (key.fold[0] + sums[0]) * (key.fold[1] + sums[1]);
  return static_cast<PageDigest>((product + key.fold[2]) >> 64);
}

#if defined(__x86_64__)
// Digests `kPages` pages that lie `stride` pages apart. `copy` is for a single page.
template <size_t kPages, bool kCopies>
__attribute__((target("avx2"))) std::array<PageDigest, kPages> DigestAvx2(const Key& key,
                                                                          const void* first_page,
                                                                          size_t stride,
                                                                          void* copy) {
  constexpr size_t kVectorsPerPage = kPageBytes / sizeof(__m256i);
  __m256i sums[kPages][kSums] = {};
#pragma GCC unroll 4
  for (size_t at = 0; at < kVectorsPerPage; at++) {
#pragma GCC unroll 4
    for (size_t page = 0; page < kPages; page++) {
      const __m256i* from =
          static_cast<const __m256i*>(first_page) + page * stride * kVectorsPerPage + at;
      // The processor does not prefetch across pages, and the next page is usually hashed next.
      const uintptr_t ahead = reinterpret_cast<uintptr_t>(from) + kPageBytes / kPages;
      if (at % 2 == 0) __builtin_prefetch(reinterpret_cast<const void*>(ahead));
      const __m256i words = _mm256_loadu_si256(from);
      if (kCopies) _mm256_storeu_si256(static_cast<__m256i*>(copy) + at, words);
      for (size_t k = 0; k < kSums; k++) {
        const __m256i keys = _mm256_load_si256(reinterpret_cast<const __m256i*>(key.nh[k]) + at);
        const __m256i pairs = _mm256_add_epi32(words, keys);
        const __m256i products = _mm256_mul_epu32(pairs, _mm256_srli_epi64(pairs, 32));
        sums[page][k] = _mm256_add_epi64(sums[page][k], products);
      }
    }
  }
  std::array<PageDigest, kPages> digests;
#pragma GCC unroll 4
  for (size_t page = 0; page < kPages; page++) {
    Sums totals;
    for (size_t k = 0; k < kSums; k++) {
      const auto lanes = reinterpret_cast<__v4du>(sums[page][k]);
      totals[k] = lanes[0] + lanes[1] + lanes[2] + lanes[3];
    }
    digests[page] = Fold(key, totals);
  }
  return digests;
}
#endif

}  // namespace

PageDigester::PageDigester(std::shared_ptr<const Key> key, bool is_secret)
    : key_(std::move(key)), is_secret_(is_secret) {
  zero_page_digest_ = Digest(kZeroPage);
}

PageDigester PageDigester::Keyed(const uint8_t* key) { return PageDigester(Expand(key), true); }

PageDigester PageDigester::Public() {
  const uint8_t key[kDigestKeyBytes] = {};
  return PageDigester(Expand(key), false);
}

PageDigester PageDigester::Random() {
  uint8_t key[kDigestKeyBytes];
  Require(RAND_bytes(key, sizeof key) == 1);
  return Keyed(key);
}

PageDigest PageDigester::Digest(const void* page) const {
#if defined(__x86_64__)
  if (__builtin_cpu_supports("avx2")) return DigestAvx2<1, false>(*key_, page, 0, nullptr)[0];
#endif
  return DigestScalar(page);
}

void PageDigester::DigestPages(const uint8_t* pages, size_t count, PageDigest* digests) const {
  size_t done = 0;
#if defined(__x86_64__)
  // A core gets more from memory when it reads in several places at once, and the pages share the
  // loads of the key.
  constexpr size_t kStreams = 4;
  const size_t stride = __builtin_cpu_supports("avx2") ? count / kStreams : 0;
  for (size_t at = 0; at < stride; at++, done += kStreams) {
    const auto found = DigestAvx2<kStreams, false>(*key_, pages + at * kPageBytes, stride, nullptr);
    for (size_t stream = 0; stream < kStreams; stream++)
      digests[at + stream * stride] = found[stream];
  }
#endif
  for (; done < count; done++) digests[done] = Digest(pages + done * kPageBytes);
}

PageDigest PageDigester::CopyAndDigest(void* target, const void* page) const {
#if defined(__x86_64__)
  if (__builtin_cpu_supports("avx2")) return DigestAvx2<1, true>(*key_, page, 0, target)[0];
#endif
  std::memcpy(target, page, kPageBytes);
  return Digest(page);
}

PageDigest PageDigester::DigestScalar(const void* page) const {
  return Fold(*key_, SumScalar(*key_, page));
}

}  // namespace dwcp
