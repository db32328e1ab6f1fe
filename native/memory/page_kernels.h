// The inner loops that process every guest byte: zero test, CRC32C, copy with CRC. Each has a SIMD
// or hardware version that is chosen once at run time, and a scalar version that tests compare it
// with.
#pragma once
#include <cstddef>
#include <cstdint>

namespace dwcp {

constexpr size_t kPageBytes = 4096;

// CRC32C (Castagnoli) of each 2 KiB half of a page: low word first half, high word second half.
// It detects damage on the wire, and serves as a hint in lookups. It never proves that two pages
// are equal: see page_digester.h.
using PageCrc = uint64_t;

alignas(64) inline constexpr uint8_t kZeroPage[kPageBytes] = {};

bool IsZeroPage(const void* page);
PageCrc CrcOfPage(const void* page);
// Copies `source` to `target`, and returns the CRC of what was written.
PageCrc CopyPageWithCrc(void* target, const void* source);
// Prefetches a page that will be read next. Not worth it for the page that follows the current one,
// which the processor fetches by itself.
void PrefetchPage(const void* page);
// Copies one page to a page-aligned `target`. The stores bypass the caches, which would first fetch
// the old content. The copy is visible to all threads on return.
void CopyPage(void* target, const void* source);

// Standard CRC32C; start with 0, chain by passing the previous result.
uint32_t Crc32c(uint32_t crc, const void* data, size_t bytes);
// Extends `crc` by the page with this CRC, without reading the page again.
uint32_t Crc32cAppendPage(uint32_t crc, PageCrc page_crc);

namespace scalar {
bool IsZeroPage(const void* page);
PageCrc CrcOfPage(const void* page);
PageCrc CopyPageWithCrc(void* target, const void* source);
void CopyPage(void* target, const void* source);
uint32_t Crc32c(uint32_t crc, const void* data, size_t bytes);
}  // namespace scalar

const char* KernelName();  // "sse4.2+avx2" or "scalar"

}  // namespace dwcp
