// dwcp's AES-GCM (gcm_vaes.h) on vectors of 512 bits.
#include "crypto/gcm_library.h"

#if defined(__x86_64__)
#include <immintrin.h>

#define DWCP_VAES __attribute__((target("avx512f,avx512bw,avx512vl,aes,pclmul,vaes,vpclmulqdq")))

namespace dwcp {
namespace {

using Block = __m128i;
using Vector = __m512i;

// With all lanes selected, because GCC 12 warns about its own definitions of the unmasked forms.
constexpr __mmask16 kAll = 0xffff;

template <int kIndex>
DWCP_VAES Block BlockOf(Vector vector) {
  return _mm512_maskz_extracti32x4_epi32(0xf, vector, kIndex);
}

DWCP_VAES Vector Repeated(Block block) { return _mm512_maskz_broadcast_i32x4(kAll, block); }
DWCP_VAES Vector WithZero(Block block) { return _mm512_zextsi128_si512(block); }
DWCP_VAES Block First(Vector vector) { return BlockOf<0>(vector); }
DWCP_VAES Block SumOfBlocks(Vector vector) {
  return First(vector) ^ BlockOf<1>(vector) ^ BlockOf<2>(vector) ^ BlockOf<3>(vector);
}
DWCP_VAES Vector SwapHalves(Vector vector) {
  return _mm512_maskz_shuffle_epi32(kAll, vector, _MM_PERM_BADC);
}
DWCP_VAES Vector ShuffleBytes(Vector bytes, Vector order) {
  return _mm512_shuffle_epi8(bytes, order);
}
DWCP_VAES Vector AddWords(Vector a, Vector b) { return _mm512_add_epi32(a, b); }
DWCP_VAES Vector AesRound(Vector state, Vector key) { return _mm512_aesenc_epi128(state, key); }
DWCP_VAES Vector AesLastRound(Vector state, Vector key) {
  return _mm512_aesenclast_epi128(state, key);
}

template <int kHalves>
DWCP_VAES Vector MultiplyHalves(Vector a, Vector b) {
  return _mm512_clmulepi64_epi128(a, b, kHalves);
}

}  // namespace
}  // namespace dwcp

#include "crypto/gcm_vaes.h"

std::optional<dwcp::GcmLibrary> dwcp::Vaes512Gcm() {
  if (!HasVaes() || !__builtin_cpu_supports("avx512bw") || !__builtin_cpu_supports("avx512vl"))
    return std::nullopt;
  return GcmLibrary{"dwcp-avx512", "VAES", Create};
}
#else
std::optional<dwcp::GcmLibrary> dwcp::Vaes512Gcm() { return std::nullopt; }
#endif
