// Exposes frame encryption and decryption to tests and the simulator, on plain buffers.
#include <napi.h>

#include <algorithm>

#include "binding/engine/engine_binding.h"
#include "crypto/gcm_library.h"
#include "crypto/opener.h"
#include "crypto/sealer.h"

namespace dwcp {
namespace {

using Bytes = Napi::Buffer<uint8_t>;

SealPart PartOf(const Napi::Value& value) {
  auto bytes = value.As<Napi::Uint8Array>();
  return {bytes.Data(), bytes.ByteLength()};
}

Bytes CopyOf(const Napi::CallbackInfo& info, size_t index) {
  const SealPart part = PartOf(info[index]);
  return Bytes::Copy(info.Env(), part.data, part.size);
}

uint64_t LimitOf(const Napi::CallbackInfo& info, size_t index, uint64_t otherwise) {
  if (!info[index].IsNumber()) return otherwise;
  return static_cast<uint64_t>(info[index].As<Napi::Number>().Int64Value());
}

class FrameSealerWrap : public Napi::ObjectWrap<FrameSealerWrap> {
 public:
  static Napi::Function Define(Napi::Env env) {
    return DefineClass(env, "FrameSealer",
                       {InstanceMethod<&FrameSealerWrap::SealChunk>("sealChunk"),
                        InstanceMethod<&FrameSealerWrap::SealSmall>("sealSmall"),
                        InstanceMethod<&FrameSealerWrap::Unseal>("unseal"),
                        InstanceMethod<&FrameSealerWrap::IsStale>("isStale")});
  }
  // The JavaScript constructor: new FrameSealer(secret, keyBytes, bytesPerKey?,
  // framesPerLaneAndKey?). The optional limits say when the encryption key is rotated.
  explicit FrameSealerWrap(const Napi::CallbackInfo& info)
      : ObjectWrap(info),
        sealer_(PartOf(info[0]).data, info[1].As<Napi::Number>().Uint32Value(),
                {LimitOf(info, 2, SealLimits{}.bytes_per_key),
                 LimitOf(info, 3, SealLimits{}.frames_per_lane_and_key)}) {}

 private:
  Napi::Value SealChunk(const Napi::CallbackInfo& info) { return Seal(info, true); }
  Napi::Value SealSmall(const Napi::CallbackInfo& info) { return Seal(info, false); }
  // Encrypts a frame. Takes the JavaScript arguments (header, body) and returns {nonce, body, tag}.
  Napi::Value Seal(const Napi::CallbackInfo& info, bool is_chunk) {
    const SealPart header = PartOf(info[0]);
    Bytes body = CopyOf(info, 1);
    const SealPart part{body.Data(), body.Length()};
    Bytes nonce = Bytes::New(info.Env(), kNonceBytes);
    Bytes tag = Bytes::New(info.Env(), kSealTagBytes);
    if (is_chunk) {
      sealer_.SealChunk(header, &part, 1, nonce.Data(), tag.Data());
    } else {
      sealer_.SealSmall(header, part, nonce.Data(), tag.Data());
    }
    Napi::Object sealed = Napi::Object::New(info.Env());
    sealed.Set("nonce", nonce);
    sealed.Set("body", body);
    sealed.Set("tag", tag);
    return sealed;
  }
  Napi::Value Unseal(const Napi::CallbackInfo& info) {
    Bytes body = CopyOf(info, 2);
    const SealPart part{body.Data(), body.Length()};
    const bool holds =
        sealer_.Unseal(PartOf(info[1]).data, PartOf(info[0]), &part, 1, PartOf(info[3]).data);
    return holds ? body : info.Env().Null();
  }
  Napi::Value IsStale(const Napi::CallbackInfo& info) {
    return Napi::Boolean::New(info.Env(), sealer_.IsStale(PartOf(info[0]).data));
  }

  Sealer sealer_;
};

class FrameOpenerWrap : public Napi::ObjectWrap<FrameOpenerWrap> {
 public:
  static Napi::Function Define(Napi::Env env) {
    return DefineClass(env, "FrameOpener",
                       {InstanceMethod<&FrameOpenerWrap::Open>("open"),
                        InstanceMethod<&FrameOpenerWrap::Mark>("mark")});
  }
  explicit FrameOpenerWrap(const Napi::CallbackInfo& info)
      : ObjectWrap(info), opener_(PartOf(info[0]).data, info[1].As<Napi::Number>().Uint32Value()) {}

 private:
  // open(header, nonce, body, tag): returns the plaintext, or null if authentication fails.
  Napi::Value Open(const Napi::CallbackInfo& info) {
    Bytes body = CopyOf(info, 2);
    const SealPart part{body.Data(), body.Length()};
    const bool holds =
        opener_.Open(PartOf(info[1]).data, PartOf(info[0]), &part, 1, PartOf(info[3]).data);
    return holds ? body : info.Env().Null();
  }
  Napi::Value Mark(const Napi::CallbackInfo& info) {
    return Napi::Boolean::New(info.Env(), opener_.Mark(PartOf(info[0]).data));
  }

  Opener opener_;
};

// One named library's cipher, so that tests can reach the library that links do not use here.
class AesGcmWrap : public Napi::ObjectWrap<AesGcmWrap> {
 public:
  static Napi::Function Define(Napi::Env env) {
    return DefineClass(
        env, "AesGcm",
        {InstanceMethod<&AesGcmWrap::Seal>("seal"), InstanceMethod<&AesGcmWrap::Open>("open")});
  }
  // new AesGcm(library, key, forSealing)
  explicit AesGcmWrap(const Napi::CallbackInfo& info) : ObjectWrap(info), context_(Named(info[0])) {
    const SealPart given = PartOf(info[1]);
    SealKey key;
    key.size = std::min(given.size, key.bytes.size());
    std::copy_n(given.data, key.size, key.bytes.begin());
    context_.SetKey(key, info[2].As<Napi::Boolean>());
  }

 private:
  static const GcmLibrary& Named(const Napi::Value& name) {
    for (const GcmLibrary& library : GcmLibraries()) {
      if (library.name == name.As<Napi::String>().Utf8Value()) return library;
    }
    throw Napi::RangeError::New(name.Env(), "no such AES-GCM library is usable here");
  }
  static std::vector<SealPart> PartsOf(const Napi::Value& inputs, const Napi::Value& outputs) {
    std::vector<SealPart> parts;
    for (uint32_t i = 0; i < inputs.As<Napi::Array>().Length(); i++) {
      const SealPart from = PartOf(inputs.As<Napi::Array>().Get(i));
      const SealPart to = PartOf(outputs.As<Napi::Array>().Get(i));
      if (from.size != to.size) throw Napi::RangeError::New(inputs.Env(), "parts differ in size");
      parts.push_back({to.data, to.size, from.data == to.data ? nullptr : from.data});
    }
    return parts;
  }
  // seal(nonce, header, from, to): returns the tag.
  Napi::Value Seal(const Napi::CallbackInfo& info) {
    const std::vector<SealPart> parts = PartsOf(info[2], info[3]);
    Bytes tag = Bytes::New(info.Env(), kSealTagBytes);
    context_.Seal(PartOf(info[0]).data, PartOf(info[1]), parts.data(), parts.size(), tag.Data());
    return tag;
  }
  // open(nonce, header, from, to, tag): returns whether the tag is right.
  Napi::Value Open(const Napi::CallbackInfo& info) {
    const std::vector<SealPart> parts = PartsOf(info[2], info[3]);
    return Napi::Boolean::New(
        info.Env(), context_.Open(PartOf(info[0]).data, PartOf(info[1]), parts.data(), parts.size(),
                                  PartOf(info[4]).data));
  }

  GcmContext context_;
};

Napi::Value AesGcmLibraries(const Napi::CallbackInfo& info) {
  Napi::Array all = Napi::Array::New(info.Env());
  for (const GcmLibrary& library : GcmLibraries()) {
    Napi::Object one = Napi::Object::New(info.Env());
    one.Set("name", library.name);
    one.Set("version", library.version);
    one.Set("bytesPerSec", library.bytes_per_sec);
    all.Set(all.Length(), one);
  }
  return all;
}

}  // namespace

void RegisterCrypto(Napi::Env env, Napi::Object exports) {
  exports.Set("AesGcm", AesGcmWrap::Define(env));
  exports.Set("aesGcmLibraries", Napi::Function::New(env, AesGcmLibraries));
  exports.Set("FrameSealer", FrameSealerWrap::Define(env));
  exports.Set("FrameOpener", FrameOpenerWrap::Define(env));
}

}  // namespace dwcp
