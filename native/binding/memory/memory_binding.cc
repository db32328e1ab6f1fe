#include "binding/memory/memory_binding.h"

#include <algorithm>
#include <cstring>
#include <string>
#include <vector>

#include "binding/memory/digest_binding.h"
#include "binding/memory/digest_key.h"
#include "binding/memory/page_set_wrap.h"
#include "binding/memory/region_wrap.h"
#include "binding/memory/tracker_wrap.h"
#include "binding/memory/write_watch_wrap.h"
#include "binding/native_error.h"
#include "memory/huge_region.h"
#include "memory/page_hash.h"
#include "memory/page_kernels.h"
#include "memory/tracking/tracking_probe.h"

namespace dwcp {

namespace {

Napi::Value CreateRegion(const Napi::CallbackInfo& info) {
  const std::string name = info[0].As<Napi::String>();
  const double size_bytes = info[1].As<Napi::Number>().DoubleValue();
  const auto huge_page_bytes = static_cast<uint64_t>(info[2].As<Napi::Number>().DoubleValue());
  return WithNativeErrors(info.Env(), [&] {
    const auto size = static_cast<uint64_t>(size_bytes);
    return RegionWrap::New(info.Env(), huge_page_bytes == 0
                                           ? Region::Create(name, size)
                                           : CreateHugeRegion(name, size, huge_page_bytes));
  });
}

Napi::Value CreateTransparent(const Napi::CallbackInfo& info) {
  const std::string name = info[0].As<Napi::String>();
  const auto size_bytes = static_cast<uint64_t>(info[1].As<Napi::Number>().DoubleValue());
  return WithNativeErrors(info.Env(), [&] {
    return RegionWrap::New(info.Env(), CreateTransparentRegion(name, size_bytes));
  });
}

Napi::Value MapRegion(const Napi::CallbackInfo& info) {
  const int fd = info[0].As<Napi::Number>();
  const double size_bytes = info[1].As<Napi::Number>().DoubleValue();
  const double offset_bytes = info[2].As<Napi::Number>().DoubleValue();
  return WithNativeErrors(info.Env(), [&] {
    return RegionWrap::New(info.Env(), Region::Map(fd, static_cast<uint64_t>(size_bytes),
                                                   static_cast<uint64_t>(offset_bytes)));
  });
}

// JavaScript function joinRegions([fd, sizeBytes, ...], isCoarse): maps several files one after the
// other as one region. `isCoarse` says that writes to them are tracked per huge page.
Napi::Value JoinRegions(const Napi::CallbackInfo& info) {
  const auto numbers = info[0].As<Napi::Array>();
  std::vector<Region::Part> parts;
  for (uint32_t index = 0; index + 1 < numbers.Length(); index += 2) {
    const double size_bytes = numbers.Get(index + 1).As<Napi::Number>().DoubleValue();
    parts.push_back({numbers.Get(index).As<Napi::Number>(), static_cast<uint64_t>(size_bytes)});
  }
  return WithNativeErrors(info.Env(), [&] {
    return RegionWrap::New(info.Env(), Region::Join(parts, info[1].ToBoolean()));
  });
}

// Reads (firstPage, pageCount) from arguments 1 and 2, and checks that they fit the region.
struct PageRange {
  PageRange(const Napi::CallbackInfo& info, const Region& region)
      : first(info[1].As<Napi::Number>().DoubleValue()),
        count(info[2].As<Napi::Number>().DoubleValue()) {
    if (!(first >= 0 && count >= 0 && first + count <= static_cast<double>(region.page_count()))) {
      throw Napi::RangeError::New(info.Env(), "pages outside of the region");
    }
  }
  double first;
  double count;
};

// JavaScript function digestPages(region, firstPage, pageCount, key, skipsHoles): returns a 64-bit
// digest of each page. `key` may be null.
Napi::Value DigestPages(const Napi::CallbackInfo& info) {
  return WithNativeErrors(info.Env(), [&]() -> Napi::Value {
    const auto region = RegionWrap::From(info[0]).region();
    const PageRange range(info, *region);
    const auto first = static_cast<uint64_t>(range.first);
    const auto count = static_cast<size_t>(range.count);
    const PageDigester digester = DigesterOf(info[3]);
    std::vector<PageDigest> digests(count, digester.zero_page_digest());
    const auto digest = [&](uint64_t page, uint64_t pages, const uint8_t* content) {
      digester.DigestPages(content, pages, digests.data() + (page - first));
    };
    if (info[4].ToBoolean()) {
      region->VisitData(first, first + count, digest);
    } else {
      digest(first, count, region->page(first));
    }
    Napi::Uint8Array bytes = Napi::Uint8Array::New(info.Env(), count * sizeof(PageDigest));
    std::copy_n(reinterpret_cast<uint8_t*>(digests.data()), bytes.ByteLength(), bytes.Data());
    return bytes;
  });
}

PageHasher HasherOf(const Napi::Value& value) {
  const auto key = value.As<Napi::Uint8Array>();
  if (key.ByteLength() != kPageHashKeyBytes) {
    throw Napi::RangeError::New(value.Env(), "a hash key must be 16 bytes long");
  }
  return PageHasher(key.Data());
}

// Writes the hash of each page to `hashes`. Holes are not read.
void HashRange(const Region& region, uint64_t first, size_t count, PageHasher hasher,
               uint8_t* hashes) {
  uint8_t zero_page_digest[kPageHashBytes];
  hasher.Hash(kZeroPage, zero_page_digest);
  for (size_t i = 0; i < count; i++)
    std::memcpy(hashes + i * kPageHashBytes, zero_page_digest, kPageHashBytes);
  region.VisitData(first, first + count, [&](uint64_t page, uint64_t pages, const uint8_t* bytes) {
    for (uint64_t i = 0; i < pages; i++)
      hasher.Hash(bytes + i * kPageBytes, hashes + (page + i - first) * kPageHashBytes);
  });
}

// JavaScript function hashPages(region, firstPage, pageCount, key): returns a 16-byte keyed hash of
// each page.
Napi::Value HashPages(const Napi::CallbackInfo& info) {
  return WithNativeErrors(info.Env(), [&]() -> Napi::Value {
    const auto region = RegionWrap::From(info[0]).region();
    const PageRange range(info, *region);
    const auto count = static_cast<size_t>(range.count);
    Napi::Uint8Array hashes = Napi::Uint8Array::New(info.Env(), count * kPageHashBytes);
    HashRange(*region, static_cast<uint64_t>(range.first), count, HasherOf(info[3]), hashes.Data());
    return hashes;
  });
}

// removeEqualPages(region, firstPage, hashes, key, set): removes from `set` each page whose
// hash equals its entry in `hashes`. Returns the number of pages removed.
Napi::Value RemoveEqualPages(const Napi::CallbackInfo& info) {
  return WithNativeErrors(info.Env(), [&]() -> Napi::Value {
    const auto region = RegionWrap::From(info[0]).region();
    const double first_page = info[1].As<Napi::Number>().DoubleValue();
    const auto hashes = info[2].As<Napi::Uint8Array>();
    PageSet& set = PageSetWrap::From(info[4]).set();
    const size_t count = hashes.ByteLength() / kPageHashBytes;
    if (!(first_page >= 0 && first_page + count <= static_cast<double>(region->page_count())) ||
        hashes.ByteLength() % kPageHashBytes != 0 || set.page_count() != region->page_count()) {
      throw Napi::RangeError::New(info.Env(), "the hashes or the page set do not fit the region");
    }
    const auto first = static_cast<uint64_t>(first_page);
    std::vector<uint8_t> own(hashes.ByteLength());
    HashRange(*region, first, count, HasherOf(info[3]), own.data());
    uint32_t equal = 0;
    for (uint64_t page = set.Next(first); page < first + count; page = set.Next(page + 1)) {
      const size_t at = (page - first) * kPageHashBytes;
      if (std::memcmp(&own[at], hashes.Data() + at, kPageHashBytes) != 0) continue;
      set.Remove(page);
      equal++;
    }
    return Napi::Number::New(info.Env(), equal);
  });
}

uint64_t SplitMix(uint64_t& state) {
  uint64_t value = (state += 0x9E3779B97F4A7C15u);
  value = (value ^ (value >> 30)) * 0xBF58476D1CE4E5B9u;
  value = (value ^ (value >> 27)) * 0x94D049BB133111EBu;
  return value ^ (value >> 31);
}

// fillRegion(region, seed, zeroEvery): fills each page with distinct pseudo-random data, except
// that every `zeroEvery`-th page is zero (0 for none).
void FillRegion(const Napi::CallbackInfo& info) {
  const auto region = RegionWrap::From(info[0]).region();
  const auto seed = static_cast<uint64_t>(info[1].As<Napi::Number>().Int64Value());
  const auto zero_every = static_cast<uint64_t>(info[2].As<Napi::Number>().Int64Value());
  for (uint64_t page = 0; page < region->page_count(); page++) {
    auto* words = reinterpret_cast<uint64_t*>(region->page(page));
    const bool zero = zero_every != 0 && page % zero_every == 0;
    uint64_t state = seed * 0x2545F4914F6CDD1Du + page * 0xD1342543DE82EF95u;
    for (size_t i = 0; i < kPageBytes / 8; i++) words[i] = zero ? 0 : SplitMix(state);
  }
}

// JavaScript function probeWriteTracking(backend): tries a dirty-page tracking method
// ('pagemap-scan', 'soft-dirty' or 'outside'), and throws if it does not work on this machine.
void TryWriteTracking(const Napi::CallbackInfo& info) {
  const std::string backend = info[0].As<Napi::String>();
  WithNativeErrors(info.Env(), [&]() -> Napi::Value {
    if (backend == "outside") {
      ProbeOutside();
    } else {
      backend == "soft-dirty" ? ProbeSoftDirty() : ProbePagemapScan();
    }
    return info.Env().Undefined();
  });
}

bool WantsScalar(const Napi::Value& value) { return value.As<Napi::Boolean>(); }

Napi::Uint8Array PageArgument(const Napi::CallbackInfo& info, size_t index) {
  const auto bytes = info[index].As<Napi::Uint8Array>();
  if (bytes.ByteLength() != kPageBytes) {
    throw Napi::RangeError::New(info.Env(), "a page must be 4096 bytes long");
  }
  return bytes;
}

Napi::Value KernelCrc32c(const Napi::CallbackInfo& info) {
  const uint32_t crc = info[0].As<Napi::Number>().Uint32Value();
  const auto bytes = info[1].As<Napi::Uint8Array>();
  const auto run = WantsScalar(info[2]) ? scalar::Crc32c : Crc32c;
  return Napi::Number::New(info.Env(), run(crc, bytes.Data(), bytes.ByteLength()));
}

// JavaScript function digestPage(page, scalar, key?): returns one page's digest, computed without
// SIMD if `scalar` is true. The default key is random and fixed for this process.
Napi::Value KernelDigestPage(const Napi::CallbackInfo& info) {
  static const PageDigester kOwn = PageDigester::Random();
  const PageDigester digester = info[2].IsUndefined() ? kOwn : DigesterOf(info[2]);
  const uint8_t* page = PageArgument(info, 0).Data();
  return Napi::BigInt::New(
      info.Env(), WantsScalar(info[1]) ? digester.DigestScalar(page) : digester.Digest(page));
}

Napi::Value KernelCrcOfPage(const Napi::CallbackInfo& info) {
  const auto run = WantsScalar(info[1]) ? scalar::CrcOfPage : CrcOfPage;
  return Napi::BigInt::New(info.Env(), run(PageArgument(info, 0).Data()));
}

Napi::Value KernelCopyPage(const Napi::CallbackInfo& info) {
  const auto run = WantsScalar(info[2]) ? scalar::CopyPageWithCrc : CopyPageWithCrc;
  return Napi::BigInt::New(info.Env(),
                           run(PageArgument(info, 0).Data(), PageArgument(info, 1).Data()));
}

Napi::Value KernelIsZeroPage(const Napi::CallbackInfo& info) {
  const auto run = WantsScalar(info[1]) ? scalar::IsZeroPage : IsZeroPage;
  return Napi::Boolean::New(info.Env(), run(PageArgument(info, 0).Data()));
}

Napi::Value KernelAppendPage(const Napi::CallbackInfo& info) {
  bool lossless = false;
  const PageCrc page_crc = info[1].As<Napi::BigInt>().Uint64Value(&lossless);
  return Napi::Number::New(info.Env(),
                           Crc32cAppendPage(info[0].As<Napi::Number>().Uint32Value(), page_crc));
}

}  // namespace

void RegisterMemory(Napi::Env env, Napi::Object exports) {
  RegionWrap::Register(env, exports);
  PageSetWrap::Register(env, exports);
  TrackerWrap::Register(env, exports);
  RegisterDigests(env, exports);
  exports.Set("WriteWatch", WriteWatchWrap::Define(env));
  exports.Set("createRegion", Napi::Function::New<CreateRegion>(env));
  exports.Set("createTransparentRegion", Napi::Function::New<CreateTransparent>(env));
  exports.Set("mapRegion", Napi::Function::New<MapRegion>(env));
  exports.Set("joinRegions", Napi::Function::New<JoinRegions>(env));
  exports.Set("hashPages", Napi::Function::New<HashPages>(env));
  exports.Set("removeEqualPages", Napi::Function::New<RemoveEqualPages>(env));
  exports.Set("digestPages", Napi::Function::New<DigestPages>(env));
  exports.Set("probeWriteTracking", Napi::Function::New<TryWriteTracking>(env));
  exports.Set("fillRegion", Napi::Function::New<FillRegion>(env));

  Napi::Object kernels = Napi::Object::New(env);
  kernels.Set("name", Napi::String::New(env, KernelName()));
  kernels.Set("crc32c", Napi::Function::New<KernelCrc32c>(env));
  kernels.Set("digestPage", Napi::Function::New<KernelDigestPage>(env));
  kernels.Set("crcOfPage", Napi::Function::New<KernelCrcOfPage>(env));
  kernels.Set("copyPage", Napi::Function::New<KernelCopyPage>(env));
  kernels.Set("isZeroPage", Napi::Function::New<KernelIsZeroPage>(env));
  kernels.Set("appendPage", Napi::Function::New<KernelAppendPage>(env));
  exports.Set("kernels", kernels);
}

}  // namespace dwcp
