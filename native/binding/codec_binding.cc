#include "binding/codec_binding.h"

#include <cstring>
#include <string>
#include <vector>

#include "binding/codec_policy.h"
#include "codec/chain_pool.h"
#include "codec/chooser.h"
#include "codec/page_decoder.h"
#include "codec/page_encoder.h"
#include "codec/thread_time.h"
#include "memory/region.h"

namespace dwcp {
namespace {

void Set(Napi::Object& out, const char* name, uint64_t value) {
  out.Set(name, static_cast<double>(value));
}

uint64_t ToUint64(const Napi::Value& value) {
  return static_cast<uint64_t>(value.As<Napi::Number>().Int64Value());
}

Napi::Object ChoiceObject(Napi::Env env, const CodecChoice& choice) {
  Napi::Object out = Napi::Object::New(env);
  out.Set("codec", CodecName(choice.codec));
  out.Set("level", choice.level);
  return out;
}

class ChooserWrap : public Napi::ObjectWrap<ChooserWrap> {
 public:
  static Napi::Function Define(Napi::Env env) {
    return DefineClass(
        env, "CodecChooser",
        {InstanceMethod<&ChooserWrap::SetPolicy>("setPolicy"),
         InstanceMethod<&ChooserWrap::Next>("next"), InstanceMethod<&ChooserWrap::Best>("best"),
         InstanceMethod<&ChooserWrap::Encoded>("encoded"),
         InstanceMethod<&ChooserWrap::Acknowledged>("acknowledged")});
  }
  explicit ChooserWrap(const Napi::CallbackInfo& info)
      : ObjectWrap(info), chooser_(info[0].As<Napi::Number>().Uint32Value()) {}

 private:
  void SetPolicy(const Napi::CallbackInfo& info) {
    CodecPolicy policy = PolicyFrom(info, 0);
    if (info[3].IsNumber()) policy.wire_bytes_per_sec = ToUint64(info[3]);
    if (info[4].IsNumber()) policy.lz4_bytes_per_sec = ToUint64(info[4]);
    chooser_.SetPolicy(policy);
  }
  Napi::Value Next(const Napi::CallbackInfo& info) {
    if (info[0].IsBoolean()) chooser_.AdjustBias(info[0].ToBoolean());
    return ChoiceObject(info.Env(),
                        info[1].IsNumber() ? chooser_.Next(ToUint64(info[1])) : chooser_.Next());
  }
  Napi::Value Best(const Napi::CallbackInfo& info) {
    return ChoiceObject(info.Env(), chooser_.Best());
  }
  // JavaScript method encoded(rawBytes, elapsedUs, {codec, level, encodedBytes, cpuUs}).
  void Encoded(const Napi::CallbackInfo& info) {
    const auto run = info[2].As<Napi::Object>();
    const CodecChoice choice{CodecFrom(run.Get("codec")),
                             run.Get("level").As<Napi::Number>().Int32Value()};
    const CodecCost cost{ToUint64(info[0]), ToUint64(run.Get("encodedBytes")),
                         ToUint64(run.Get("cpuUs"))};
    chooser_.Encoded(choice, cost, ToUint64(info[1]));
  }
  // JavaScript method acknowledged(bytes, elapsedUs, starved): reports how many bytes the peer
  // acknowledged in an interval. `starved` means that the link could have carried more.
  void Acknowledged(const Napi::CallbackInfo& info) {
    chooser_.Acknowledged(ToUint64(info[0]), ToUint64(info[1]), info[2].As<Napi::Boolean>());
  }

  CodecChooser chooser_;
};

// Whether every decoded page equals the original page in `pages`.
bool Same(const std::vector<MapEntry>& map, const EncodedPages& built, const uint8_t* records,
          const uint8_t* pages) {
  alignas(64) static const uint8_t zeros[kPageBytes] = {};
  for (uint32_t i = 0; i < built.map_entries; i++) {
    for (uint32_t j = 0; j < map[i].count(); j++) {
      const uint8_t* page = pages + (uint64_t{map[i].first_page} + j) * kPageBytes;
      if (std::memcmp(page, map[i].zero() ? zeros : records, kPageBytes) != 0) return false;
      if (!map[i].zero()) records += kPageBytes;
    }
  }
  return true;
}

// encodeSample(pages, kind, codec, level, chunkBytes, wireBytesPerSec): encodes and decodes the
// pages on this thread, and returns sizes and CPU times. Deltas are not measured, because they need
// a second version of each page.
Napi::Value EncodeSample(const Napi::CallbackInfo& info) {
  Napi::Env env = info.Env();
  const auto bytes = info[0].As<Napi::Uint8Array>();
  CodecPolicy policy = PolicyFrom(info, 1);
  const uint32_t chunk_bytes = info[4].As<Napi::Number>().Uint32Value();
  const uint64_t wire_rate = ToUint64(info[5]);
  CodecChooser chooser(1);
  chooser.SetPolicy(policy);
  if (wire_rate > 0) chooser.Acknowledged(wire_rate, 1000000, false);
  PageEncoder encoder;
  PageDecoder decoder;
  ChainPool chains;
  ChainDecoder chain_decoders[kChainsMax];
  std::vector<MapEntry> map(kMapEntriesMax);
  std::vector<uint8_t> out(chunk_bytes);
  const uint64_t count = bytes.ByteLength() / kPageBytes;
  EncodedPages sum;
  uint64_t wire_bytes = 0, chunks = 0, encode_us = 0, decode_us = 0, compressed = 0, raw = 0;
  for (uint64_t page = 0; page < count; chunks++) {
    CodecChoice choice = chooser.Next();
    ChainEncoder* chain = chains.Lend(&choice);
    const uint64_t start_us = ThreadUs();
    encoder.Begin(map.data(), chunk_bytes, {});
    for (; page < count && !encoder.full(); page++) {
      encoder.Add(page, bytes.Data() + page * kPageBytes);
    }
    const EncodedPages built = encoder.Finish(choice, chain, out.data());
    chains.Return(chain);
    const uint64_t encoded_us = ThreadUs();
    FrameHeader header{};
    header.flags = static_cast<uint32_t>(built.codec) << kCodecShift;
    header.map_entries = built.map_entries;
    header.raw_bytes = built.raw_bytes;
    header.encoded_bytes = built.encoded_bytes;
    const std::optional<ChainPlace> place = ChainPlace::Read(out.data(), built.encoded_bytes);
    const uint8_t* records = decoder.Decode(header, map.data(), out.data(),
                                            place ? &chain_decoders[place->chain] : nullptr);
    const uint64_t decoded_us = ThreadUs();
    if (records == nullptr || !Same(map, built, records, bytes.Data())) {
      throw Napi::Error::New(env, "the decoded sample differs from the original");
    }
    if (!built.random && built.raw_bytes >= chunk_bytes / 2) {
      const uint64_t cpu_us = encoded_us - start_us;
      chooser.Encoded(choice, {built.raw_bytes, built.encoded_bytes, cpu_us}, cpu_us);
    }
    encode_us += encoded_us - start_us;
    decode_us += decoded_us - encoded_us;
    wire_bytes += kHeaderBytes + built.map_entries * sizeof(MapEntry) + built.encoded_bytes;
    sum.zero += built.zero;
    (built.codec == Codec::kNone ? raw : compressed) += built.whole;
  }
  Napi::Object result = Napi::Object::New(env);
  Set(result, "zeroPages", sum.zero);
  Set(result, "compressedPages", compressed);
  Set(result, "rawPages", raw);
  Set(result, "chunks", chunks);
  Set(result, "wireBytes", wire_bytes);
  Set(result, "encodeUs", encode_us);
  Set(result, "decodeUs", decode_us);
  result.Set("last", ChoiceObject(env, chooser.Best()));
  return result;
}

}  // namespace

void RegisterCodec(Napi::Env env, Napi::Object exports) {
  exports.Set("CodecChooser", ChooserWrap::Define(env));
  exports.Set("encodeSample", Napi::Function::New<EncodeSample>(env));
}

}  // namespace dwcp
