#include "binding/fingerprint_sample.h"

#include <time.h>

#include <algorithm>
#include <memory>
#include <vector>

#include "cache/peer_contents.h"
#include "codec/page_encoder.h"
#include "memory/page_kernels.h"
#include "memory/region.h"

namespace dwcp {
namespace {

// A small sample is repeated up to this many bytes, because one pass is too short to time.
constexpr size_t kBytesWanted = 256u << 20;

// Processor time of this thread, so that other load on the machine stays out of the figures.
uint64_t ThreadNs() {
  timespec now;
  clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
  return static_cast<uint64_t>(now.tv_sec) * 1000000000 + static_cast<uint64_t>(now.tv_nsec);
}

template <typename Each>
uint64_t MeasureTime(const uint8_t* pages, size_t count, Each each) {
  const uint64_t start_ns = ThreadNs();
  for (size_t i = 0; i < count; i++) {
    if (i + 1 < count) PrefetchPage(pages + (i + 1) * kPageBytes);
    each(pages + i * kPageBytes);
  }
  return ThreadNs() - start_ns;
}

// Times the encoder's work on each page before compression: zero scan, copy, CRC, and the lookup in
// the content filter, if there is one.
class Encoding {
 public:
  explicit Encoding(ContentFilter* filter) : map_(kMapEntriesMax) { context_.filter = filter; }
  uint64_t Run(const uint8_t* pages, size_t count) {
    Begin();
    uint64_t page = 0;
    return MeasureTime(pages, count, [&](const uint8_t* bytes) {
      if (encoder_.full()) Begin();
      encoder_.Add(page++, bytes);
    });
  }

 private:
  static constexpr uint32_t kChunkBytes = 256 * 1024;
  void Begin() { encoder_.Begin(map_.data(), kChunkBytes, context_); }
  std::vector<MapEntry> map_;
  EncodeContext context_;
  PageEncoder encoder_;
};

}  // namespace

// fingerprintSample(pages, peerPages): times four passes over the pages: encoding without a content
// filter, computing keyed fingerprints, encoding with a filter for a peer that has cached
// `peerPages` other pages, and computing strong hashes.
Napi::Value FingerprintSample(const Napi::CallbackInfo& info) {
  const auto bytes = info[0].As<Napi::Uint8Array>();
  const size_t summary_pages = info[1].As<Napi::Number>().Uint32Value();
  const size_t count = bytes.ByteLength() / kPageBytes;
  static constexpr uint8_t secret[kContentSecretBytesMin] = {1};
  const auto key = std::make_shared<const ContentKey>(secret, sizeof secret);
  std::vector<uint32_t> fingerprints(summary_pages);
  for (size_t i = 0; i < summary_pages; i++) {
    fingerprints[i] = ShortFingerprint(key->Fingerprint(~PageCrc{i}));
  }
  PeerContents peer(key, std::move(fingerprints));
  Encoding without(nullptr);
  Encoding with(&peer);
  uint64_t raw_ns = 0, hash_ns = 0, both_ns = 0, sum = 0;
  const size_t rounds = std::max<size_t>(1, kBytesWanted / std::max<size_t>(1, bytes.ByteLength()));
  // The passes alternate, so that other load on the machine affects all passes alike.
  for (size_t round = 0; round < rounds; round++) {
    raw_ns += without.Run(bytes.Data(), count);
    hash_ns += MeasureTime(bytes.Data(), count,
                           [&](const uint8_t* page) { sum += key->Fingerprint(CrcOfPage(page)); });
    both_ns += with.Run(bytes.Data(), count);
  }
  const uint64_t strong_ns =
      MeasureTime(bytes.Data(), count, [&](const uint8_t* page) { sum += key->Hash(page)[0]; });
  Napi::Object out = Napi::Object::New(info.Env());
  const auto set = [&](const char* name, uint64_t value) {
    out.Set(name, Napi::Number::New(info.Env(), static_cast<double>(value)));
  };
  set("rawNs", raw_ns / rounds);
  set("fingerprintNs", hash_ns / rounds);
  set("bothNs", both_ns / rounds);
  set("strongNs", strong_ns);
  // The checksum keeps the compiler from removing the measured work.
  set("checksum", sum % 1024);
  return out;
}

}  // namespace dwcp
