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

// One term of an NH sum: that of the page's words `at` and `at + 1`.
uint64_t Product(const uint32_t* key, const void* page, size_t at) {
  uint32_t pair[2];
  std::memcpy(pair, static_cast<const uint8_t*>(page) + at * sizeof(uint32_t), sizeof pair);
  return uint64_t{pair[0] + key[at]} * (pair[1] + key[at + 1]);
}

Sums SumScalar(const Key& key, const void* page) {
  Sums sums{};
  for (size_t at = 0; at < kWords; at += 2) {
    for (size_t k = 0; k < kSums; k++) sums[k] += Product(key.nh[k], page, at);
  }
  return sums;
}

PageDigest Fold(const Key& key, const Sums& sums) {
  const Wide product = (key.fold[0] + sums[0]) * (key.fold[1] + sums[1]);
  return static_cast<PageDigest>((product + key.fold[2]) >> 64);
}

// A row or column has one NH sum, which a multiply-shift hash cuts to 32 bits.
uint32_t Shorten(const Key& key, uint64_t sum) {
  return static_cast<uint32_t>(sum * (static_cast<uint64_t>(key.fold[0]) | 1) >> 32);
}

#if defined(__x86_64__)
__attribute__((target("avx2"))) GridHashes HashGridAvx2(const Key& key, const void* page) {
  // A vector holds two cells, and each gives two products.
  constexpr size_t kVectorsPerRow = kGridSide / 2;
  GridHashes hashes;
  __v4du columns[kVectorsPerRow] = {};
  for (size_t row = 0; row < kGridSide; row++) {
    __v4du sum = {};
#pragma GCC unroll 8
    for (size_t i = 0; i < kVectorsPerRow; i++) {
      const size_t at = row * kVectorsPerRow + i;
      const __m256i words = _mm256_loadu_si256(static_cast<const __m256i*>(page) + at);
      const __m256i keys = _mm256_load_si256(reinterpret_cast<const __m256i*>(key.nh[0]) + at);
      const __m256i pairs = _mm256_add_epi32(words, keys);
      const __m256i products = _mm256_mul_epu32(pairs, _mm256_srli_epi64(pairs, 32));
      sum += reinterpret_cast<__v4du>(products);
      columns[i] += reinterpret_cast<__v4du>(products);
    }
    hashes.rows[row] = Shorten(key, sum[0] + sum[1] + sum[2] + sum[3]);
  }
  for (size_t i = 0; i < kVectorsPerRow; i++) {
    hashes.columns[2 * i] = Shorten(key, columns[i][0] + columns[i][1]);
    hashes.columns[2 * i + 1] = Shorten(key, columns[i][2] + columns[i][3]);
  }
  return hashes;
}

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

GridHashes PageDigester::HashGrid(const void* page) const {
#if defined(__x86_64__)
  if (__builtin_cpu_supports("avx2")) return HashGridAvx2(*key_, page);
#endif
  return HashGridScalar(page);
}

GridHashes PageDigester::HashGridScalar(const void* page) const {
  static_assert(kGridSide * kGridSide * kCellBytes == kPageBytes, "the grid covers a page");
  uint64_t rows[kGridSide] = {}, columns[kGridSide] = {};
  for (size_t at = 0; at < kWords; at += 2) {
    const size_t cell = at * sizeof(uint32_t) / kCellBytes;
    const uint64_t product = Product(key_->nh[0], page, at);
    rows[cell / kGridSide] += product;
    columns[cell % kGridSide] += product;
  }
  GridHashes hashes;
  for (size_t i = 0; i < kGridSide; i++) {
    hashes.rows[i] = Shorten(*key_, rows[i]);
    hashes.columns[i] = Shorten(*key_, columns[i]);
  }
  return hashes;
}

}  // namespace dwcp
