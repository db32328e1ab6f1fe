// dwcp's AES-GCM (gcm_vaes.h) on vectors of 256 bits.
#include "crypto/gcm_library.h"

#if defined(__x86_64__)
#include <immintrin.h>

#define DWCP_VAES __attribute__((target("avx2,aes,pclmul,vaes,vpclmulqdq")))

namespace dwcp {
namespace {

using Block = __m128i;
using Vector = __m256i;

DWCP_VAES Vector Repeated(Block block) { return _mm256_broadcastsi128_si256(block); }
DWCP_VAES Vector WithZero(Block block) { return _mm256_zextsi128_si256(block); }
DWCP_VAES Block First(Vector vector) { return _mm256_castsi256_si128(vector); }
DWCP_VAES Block SumOfBlocks(Vector vector) {
  return First(vector) ^ _mm256_extracti128_si256(vector, 1);
}
DWCP_VAES Vector SwapHalves(Vector vector) { return _mm256_shuffle_epi32(vector, 0x4e); }
DWCP_VAES Vector ShuffleBytes(Vector bytes, Vector order) {
  return _mm256_shuffle_epi8(bytes, order);
}
DWCP_VAES Vector AddWords(Vector a, Vector b) { return _mm256_add_epi32(a, b); }
DWCP_VAES Vector AesRound(Vector state, Vector key) { return _mm256_aesenc_epi128(state, key); }
DWCP_VAES Vector AesLastRound(Vector state, Vector key) {
  return _mm256_aesenclast_epi128(state, key);
}

template <int kHalves>
DWCP_VAES Vector MultiplyHalves(Vector a, Vector b) {
  return _mm256_clmulepi64_epi128(a, b, kHalves);
}

}  // namespace
}  // namespace dwcp

#include "crypto/gcm_vaes.h"

std::optional<dwcp::GcmLibrary> dwcp::Vaes256Gcm() {
  if (!HasVaes()) return std::nullopt;
  return GcmLibrary{"dwcp", "VAES", Create};
}
#else
std::optional<dwcp::GcmLibrary> dwcp::Vaes256Gcm() { return std::nullopt; }
#endif
