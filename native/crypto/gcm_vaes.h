// AES-GCM (NIST SP 800-38D) on the vector forms of the AES and carry-less multiply instructions,
// which Node's OpenSSL may lack. No branch or address depends on a secret.
//
// GHASH is computed on byte-reversed blocks, as POLYVAL (RFC 8452, appendix A).
//
// A template cannot choose its instruction set, so gcm_vaes256.cc and gcm_vaes512.cc each include
// this file, after defining DWCP_VAES, `Block`, `Vector` and the operations on a vector.
#pragma once
#include <cpuid.h>
#include <immintrin.h>
#include <openssl/crypto.h>

#include <algorithm>
#include <cstring>
#include <iterator>

#include "crypto/gcm_library.h"

namespace dwcp {
namespace {

// A stripe is what the main loop encrypts at once, and hashes with one reduction.
constexpr size_t kStripeVectors = 8;
constexpr size_t kStripeBytes = kStripeVectors * sizeof(Vector);
constexpr size_t kBlockBytes = sizeof(Block);
constexpr size_t kVectorBlocks = sizeof(Vector) / kBlockBytes;
constexpr size_t kCacheLineBytes = 64;
constexpr size_t kRoundsMax = 14;
// The standard's limit, beyond which the 32-bit counter would repeat.
constexpr uint64_t kTextBytesMax = ((uint64_t{1} << 32) - 2) * kBlockBytes;

DWCP_VAES Block LoadBlock(const void* at) { return _mm_loadu_si128(static_cast<const Block*>(at)); }
DWCP_VAES void StoreBlock(void* at, Block block) { std::memcpy(at, &block, sizeof block); }

DWCP_VAES Vector LoadVector(const void* stripe, size_t index) {
  Vector vector;
  std::memcpy(&vector, static_cast<const uint8_t*>(stripe) + index * sizeof vector, sizeof vector);
  return vector;
}

DWCP_VAES Vector Reversed(Vector vector) {
  return ShuffleBytes(vector, Repeated(_mm_set_epi64x(0x0001020304050607, 0x08090a0b0c0d0e0f)));
}

DWCP_VAES Block Reversed(Block block) { return First(Reversed(Repeated(block))); }

// The field's polynomial without its highest term.
DWCP_VAES Block Polynomial() { return _mm_set_epi32(static_cast<int>(0xc2000000), 0, 0, 1); }

DWCP_VAES Block TimesX(Block block) {
  const Block carries = _mm_slli_si128(_mm_srli_epi64(block, 63), 8);
  const Block overflow = _mm_srai_epi32(_mm_shuffle_epi32(block, 0xff), 31);
  return (_mm_slli_epi64(block, 1) | carries) ^ (overflow & Polynomial());
}

// Powers of the hash key, with the sum of each one's halves for Karatsuba's method.
struct Factors {
  Vector powers, folded;
};

DWCP_VAES Factors FactorsOf(Vector powers) { return {powers, powers ^ SwapHalves(powers)}; }

// A sum of products in the field, not yet reduced.
struct Products {
  Vector low, middle, high;

  DWCP_VAES void Add(Vector blocks, const Factors& factors) {
    low ^= MultiplyHalves<0x00>(blocks, factors.powers);
    high ^= MultiplyHalves<0x11>(blocks, factors.powers);
    middle ^= MultiplyHalves<0x00>(blocks ^ SwapHalves(blocks), factors.folded);
    // Keeps the compiler from postponing the sums, for which it has too few registers.
    asm volatile("" : "+v"(low), "+v"(middle), "+v"(high));
  }

  DWCP_VAES Block Reduce() const {
    return SumOfBlocks(high ^ Fold(middle ^ low ^ high ^ Fold(low)));
  }

  // One step of Montgomery's reduction: divides by x^64.
  DWCP_VAES static Vector Fold(Vector vector) {
    return SwapHalves(vector) ^ MultiplyHalves<0x10>(vector, Repeated(Polynomial()));
  }
};

DWCP_VAES Block Multiply(Block a, Block b) {
  Products product{};
  product.Add(WithZero(a), FactorsOf(Repeated(b)));
  return product.Reduce();
}

DWCP_VAES uint32_t SubWord(uint32_t word) {
  return _mm_cvtsi128_si32(_mm_aeskeygenassist_si128(_mm_set1_epi32(static_cast<int>(word)), 0));
}

// A guest's pages and the staging buffers are seldom in the cache. The addresses may lie beyond
// them.
void Prefetch(const uint8_t* from, const uint8_t* to, size_t offset) {
  constexpr size_t kAheadBytes = 2048;
  for (const uint8_t* start : {from, to}) {
    const uintptr_t address = reinterpret_cast<uintptr_t>(start) + offset + kAheadBytes;
    asm volatile("prefetcht0 (%0)" : : "r"(address));
  }
}

class VaesCipher final : public GcmCipher {
 public:
  ~VaesCipher() override {
    OPENSSL_cleanse(&key_, sizeof key_);
    OPENSSL_cleanse(&frame_, sizeof frame_);
  }

  bool reads_plaintext_once() const override { return true; }

  DWCP_VAES bool SetKey(const CipherKey& key, bool for_encryption) override {
    if (key.size != 16 && key.size != 32) return false;
    for_encryption_ = for_encryption;
    ExpandKey(key);
    key_.hash_key = TimesX(Reversed(EncryptBlock(_mm_setzero_si128())));
    // A stripe's last block is multiplied by the first power, and its first block by the highest.
    Block powers[kStripeBytes / kBlockBytes];
    powers[std::size(powers) - 1] = key_.hash_key;
    for (size_t i = std::size(powers) - 1; i > 0; i--)
      powers[i - 1] = Multiply(powers[i], key_.hash_key);
    for (size_t i = 0; i < kStripeVectors; i++) key_.factors[i] = FactorsOf(LoadVector(powers, i));
    OPENSSL_cleanse(powers, sizeof powers);
    return true;
  }

  DWCP_VAES bool Begin(const uint8_t* nonce, const uint8_t* associated, size_t bytes) override {
    if (key_.rounds == 0) return false;
    frame_ = Frame{};
    std::memcpy(&frame_.counter, nonce, kNonceBytes);
    frame_.counter = Reversed(frame_.counter);
    frame_.tag_mask = NextKeystream();
    frame_.associated_bytes = bytes;
    for (size_t at = 0; at < bytes; at += kBlockBytes)
      HashPadded(associated + at, std::min(kBlockBytes, bytes - at));
    return true;
  }

  DWCP_VAES bool Update(const uint8_t* from, uint8_t* to, size_t bytes) override {
    if (bytes > kTextBytesMax - frame_.text_bytes) return false;
    for (size_t at = 0; at < bytes;) {
      const bool has_stripe = frame_.text_bytes % kBlockBytes == 0 && bytes - at >= kStripeBytes;
      const size_t done = has_stripe ? UpdateStripes(from + at, to + at, bytes - at)
                                     : UpdateBlock(from + at, to + at, bytes - at);
      at += done;
      frame_.text_bytes += done;
    }
    return true;
  }

  DWCP_VAES bool Tag(uint8_t* tag) override {
    if (const size_t rest = frame_.text_bytes % kBlockBytes) HashPadded(frame_.ciphertext, rest);
    const uint64_t bits[] = {8 * frame_.text_bytes, 8 * frame_.associated_bytes};
    const Block hash = Multiply(frame_.hash ^ LoadBlock(bits), key_.hash_key);
    StoreBlock(tag, Reversed(hash) ^ frame_.tag_mask);
    return true;
  }

  bool Check(const uint8_t* tag) override {
    uint8_t expected[kAuthTagBytes];
    const bool matches = Tag(expected) && CRYPTO_memcmp(expected, tag, kAuthTagBytes) == 0;
    OPENSSL_cleanse(expected, sizeof expected);
    return matches;
  }

 private:
  // FIPS 197, section 5.2, on little-endian words.
  DWCP_VAES void ExpandKey(const CipherKey& key) {
    constexpr uint8_t kRoundConstants[] = {1, 2, 4, 8, 16, 32, 64, 128, 0x1b, 0x36};
    const size_t key_words = key.size / 4;
    key_.rounds = key_words + 6;
    uint32_t words[4 * (kRoundsMax + 1)];
    std::memcpy(words, key.bytes.data(), key.size);
    for (size_t i = key_words; i < 4 * (key_.rounds + 1); i++) {
      uint32_t word = i % 4 == 0 ? SubWord(words[i - 1]) : words[i - 1];
      if (i % key_words == 0) word = (word >> 8 | word << 24) ^ kRoundConstants[i / key_words - 1];
      words[i] = words[i - key_words] ^ word;
    }
    for (size_t i = 0; i <= key_.rounds; i++)
      key_.round_keys[i] = Repeated(LoadBlock(words + 4 * i));
    OPENSSL_cleanse(words, sizeof words);
  }

  DWCP_VAES Block EncryptBlock(Block block) const {
    block ^= First(key_.round_keys[0]);
    for (size_t i = 1; i < key_.rounds; i++)
      block = _mm_aesenc_si128(block, First(key_.round_keys[i]));
    return _mm_aesenclast_si128(block, First(key_.round_keys[key_.rounds]));
  }

  DWCP_VAES Block NextKeystream() {
    frame_.counter = _mm_add_epi32(frame_.counter, _mm_cvtsi32_si128(1));
    return EncryptBlock(Reversed(frame_.counter));
  }

  DWCP_VAES void HashPadded(const uint8_t* bytes, size_t count) {
    Block block{};
    std::memcpy(&block, bytes, count);
    frame_.hash = Multiply(frame_.hash ^ Reversed(block), key_.hash_key);
  }

  // Goes to the end of the current block at most. Returns how many bytes that were.
  DWCP_VAES size_t UpdateBlock(const uint8_t* from, uint8_t* to, size_t bytes) {
    const size_t offset = frame_.text_bytes % kBlockBytes;
    const size_t count = std::min(bytes, kBlockBytes - offset);
    if (offset == 0) StoreBlock(frame_.keystream, NextKeystream());
    for (size_t i = 0; i < count; i++) {
      const uint8_t input = from[i];
      to[i] = input ^ frame_.keystream[offset + i];
      frame_.ciphertext[offset + i] = for_encryption_ ? to[i] : input;
    }
    if (offset + count == kBlockBytes) HashPadded(frame_.ciphertext, kBlockBytes);
    return count;
  }

  // Takes all whole stripes, of which there must be one. Returns how many bytes they had.
  DWCP_VAES __attribute__((flatten)) size_t UpdateStripes(const uint8_t* from, uint8_t* to,
                                                          size_t bytes) {
    const size_t end = bytes - bytes % kStripeBytes;
    if (!for_encryption_) {
      for (size_t at = 0; at < end; at += kStripeBytes) Stripe<true>(from + at, to + at, from + at);
      return end;
    }
    // The hash needs the ciphertext, and so runs one stripe behind.
    Stripe<false>(from, to, nullptr);
    for (size_t at = kStripeBytes; at < end; at += kStripeBytes)
      Stripe<true>(from + at, to + at, to + at - kStripeBytes);
    Products products{};
#pragma GCC unroll 8
    for (size_t i = kStripeVectors; i-- > 0;) HashVector(to + end - kStripeBytes, i, &products);
    frame_.hash = products.Reduce();
    return end;
  }

  DWCP_VAES void HashVector(const uint8_t* stripe, size_t index, Products* products) const {
    const Vector blocks = Reversed(LoadVector(stripe, index));
    products->Add(index == 0 ? blocks ^ WithZero(frame_.hash) : blocks, key_.factors[index]);
  }

  DWCP_VAES void Round(Vector* states, size_t round) const {
#pragma GCC unroll 8
    for (size_t i = 0; i < kStripeVectors; i++) {
      states[i] = AesRound(states[i], key_.round_keys[round]);
      asm volatile("" : "+v"(states[i]));  // keeps the rounds in this order
    }
  }

  // Applies the keystream to one stripe, and hashes `ciphertext` between the rounds, because the
  // two use different units of the processor.
  template <bool kHashes>
  DWCP_VAES void Stripe(const uint8_t* from, uint8_t* to, const uint8_t* ciphertext) {
    Vector states[kStripeVectors];
    constexpr uint32_t kBlockNumbers[][4] = {{1}, {2}, {3}, {4}};
    Vector counters = AddWords(Repeated(frame_.counter), LoadVector(kBlockNumbers, 0));
    frame_.counter = _mm_add_epi32(frame_.counter, _mm_cvtsi32_si128(kStripeBytes / kBlockBytes));
#pragma GCC unroll 8
    for (Vector& state : states) {
      state = Reversed(counters) ^ key_.round_keys[0];
      counters = AddWords(counters, Repeated(_mm_cvtsi32_si128(kVectorBlocks)));
    }
    Products products{};
#pragma GCC unroll 8
    for (size_t round = 1; round <= kStripeVectors; round++) {
      Round(states, round);
      if (kHashes) HashVector(ciphertext, kStripeVectors - round, &products);
      if (round * sizeof(Vector) % kCacheLineBytes == 0) Prefetch(from, to, round * sizeof(Vector));
    }
    if (kHashes) frame_.hash = products.Reduce();
    for (size_t round = kStripeVectors + 1; round < key_.rounds; round++) Round(states, round);
    const Vector last_key = key_.round_keys[key_.rounds];
#pragma GCC unroll 8
    for (size_t i = 0; i < kStripeVectors; i++) {
      const Vector output = AesLastRound(states[i], last_key) ^ LoadVector(from, i);
      std::memcpy(to + i * sizeof output, &output, sizeof output);
    }
  }

  struct Key {
    Vector round_keys[kRoundsMax + 1];
    Factors factors[kStripeVectors];
    Block hash_key;
    size_t rounds;
  } key_{};
  struct Frame {
    Block counter;  // the last one used, reversed
    Block hash, tag_mask;
    uint8_t keystream[kBlockBytes], ciphertext[kBlockBytes];  // of an unfinished block
    uint64_t associated_bytes, text_bytes;
  } frame_{};
  bool for_encryption_ = false;
};

bool HasVaes() {
  unsigned a = 0, b = 0, features = 0, d = 0;
  __get_cpuid_count(7, 0, &a, &b, &features, &d);
  return __builtin_cpu_supports("avx2") && __builtin_cpu_supports("aes") &&
         __builtin_cpu_supports("pclmul") && (features & bit_VAES) && (features & bit_VPCLMULQDQ);
}

std::unique_ptr<GcmCipher> Create() { return std::make_unique<VaesCipher>(); }

}  // namespace

}  // namespace dwcp
