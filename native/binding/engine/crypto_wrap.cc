// Exposes frame encryption and decryption to tests and the simulator, on plain buffers.
#include <napi.h>

#include <algorithm>
#include <vector>

#include "binding/engine/engine_binding.h"
#include "crypto/decryptor.h"
#include "crypto/encryptor.h"
#include "crypto/gcm.h"

namespace dwcp {
namespace {

using Bytes = Napi::Buffer<uint8_t>;

CipherSpan SpanOf(const Napi::Value& value) {
  auto bytes = value.As<Napi::Uint8Array>();
  return {bytes.Data(), bytes.ByteLength()};
}

Bytes CopyOf(const Napi::CallbackInfo& info, size_t index) {
  const CipherSpan part = SpanOf(info[index]);
  return Bytes::Copy(info.Env(), part.data, part.size);
}

uint64_t LimitOf(const Napi::CallbackInfo& info, size_t index, uint64_t otherwise) {
  if (!info[index].IsNumber()) return otherwise;
  return static_cast<uint64_t>(info[index].As<Napi::Number>().Int64Value());
}

class FrameEncryptorWrap : public Napi::ObjectWrap<FrameEncryptorWrap> {
 public:
  static Napi::Function Define(Napi::Env env) {
    return DefineClass(env, "FrameEncryptor",
                       {InstanceMethod<&FrameEncryptorWrap::EncryptChunk>("encryptChunk"),
                        InstanceMethod<&FrameEncryptorWrap::EncryptSmall>("encryptSmall"),
                        InstanceMethod<&FrameEncryptorWrap::Decrypt>("decrypt"),
                        InstanceMethod<&FrameEncryptorWrap::IsStale>("isStale")});
  }
  // The JavaScript constructor: new FrameEncryptor(secret, keyBytes, bytesPerKey?,
  // framesPerLaneAndKey?). The optional limits say when the encryption key is rotated.
  explicit FrameEncryptorWrap(const Napi::CallbackInfo& info)
      : ObjectWrap(info),
        encryptor_(SpanOf(info[0]).data, info[1].As<Napi::Number>().Uint32Value(),
                   {LimitOf(info, 2, KeyUsageLimits{}.bytes_per_key),
                    LimitOf(info, 3, KeyUsageLimits{}.frames_per_lane_and_key)}) {}

 private:
  Napi::Value EncryptChunk(const Napi::CallbackInfo& info) { return Encrypt(info, true); }
  Napi::Value EncryptSmall(const Napi::CallbackInfo& info) { return Encrypt(info, false); }
  // Encrypts a frame. Takes the JavaScript arguments (header, body) and returns {nonce, body, tag}.
  Napi::Value Encrypt(const Napi::CallbackInfo& info, bool is_chunk) {
    const CipherSpan header = SpanOf(info[0]);
    Bytes body = CopyOf(info, 1);
    const CipherSpan part{body.Data(), body.Length()};
    Bytes nonce = Bytes::New(info.Env(), kNonceBytes);
    Bytes tag = Bytes::New(info.Env(), kAuthTagBytes);
    if (is_chunk) {
      encryptor_.EncryptChunk(header, &part, 1, nonce.Data(), tag.Data());
    } else {
      encryptor_.EncryptSmall(header, part, nonce.Data(), tag.Data());
    }
    Napi::Object encrypted_frame = Napi::Object::New(info.Env());
    encrypted_frame.Set("nonce", nonce);
    encrypted_frame.Set("body", body);
    encrypted_frame.Set("tag", tag);
    return encrypted_frame;
  }
  Napi::Value Decrypt(const Napi::CallbackInfo& info) {
    Bytes body = CopyOf(info, 2);
    const CipherSpan part{body.Data(), body.Length()};
    const bool holds =
        encryptor_.Decrypt(SpanOf(info[1]).data, SpanOf(info[0]), &part, 1, SpanOf(info[3]).data);
    return holds ? body : info.Env().Null();
  }
  Napi::Value IsStale(const Napi::CallbackInfo& info) {
    return Napi::Boolean::New(info.Env(), encryptor_.IsStale(SpanOf(info[0]).data));
  }

  Encryptor encryptor_;
};

class FrameDecryptorWrap : public Napi::ObjectWrap<FrameDecryptorWrap> {
 public:
  static Napi::Function Define(Napi::Env env) {
    return DefineClass(env, "FrameOpener",
                       {InstanceMethod<&FrameDecryptorWrap::Decrypt>("open"),
                        InstanceMethod<&FrameDecryptorWrap::Mark>("mark")});
  }
  explicit FrameDecryptorWrap(const Napi::CallbackInfo& info)
      : ObjectWrap(info),
        decryptor_(SpanOf(info[0]).data, info[1].As<Napi::Number>().Uint32Value()) {}

 private:
  // open(header, nonce, body, tag): returns the plaintext, or null if authentication fails.
  Napi::Value Decrypt(const Napi::CallbackInfo& info) {
    Bytes body = CopyOf(info, 2);
    const CipherSpan part{body.Data(), body.Length()};
    const bool holds =
        decryptor_.Decrypt(SpanOf(info[1]).data, SpanOf(info[0]), &part, 1, SpanOf(info[3]).data);
    return holds ? body : info.Env().Null();
  }
  Napi::Value Mark(const Napi::CallbackInfo& info) {
    return Napi::Boolean::New(info.Env(), decryptor_.Mark(SpanOf(info[0]).data));
  }

  Decryptor decryptor_;
};

// The cipher of frames with a key and nonces of the caller's choice, as test vectors need.
class AesGcmWrap : public Napi::ObjectWrap<AesGcmWrap> {
 public:
  static Napi::Function Define(Napi::Env env) {
    return DefineClass(env, "AesGcm",
                       {InstanceMethod<&AesGcmWrap::Encrypt>("encrypt"),
                        InstanceMethod<&AesGcmWrap::Decrypt>("open")});
  }
  // new AesGcm(key, isForEncryption)
  explicit AesGcmWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
    const CipherSpan given_part = SpanOf(info[0]);
    CipherKey key;
    key.size = std::min(given_part.size, key.bytes.size());
    std::copy_n(given_part.data, key.size, key.bytes.begin());
    context_.SetKey(key, info[1].As<Napi::Boolean>());
  }

 private:
  static std::vector<CipherSpan> SpansOf(const Napi::Value& inputs, const Napi::Value& outputs) {
    std::vector<CipherSpan> parts;
    for (uint32_t i = 0; i < inputs.As<Napi::Array>().Length(); i++) {
      const CipherSpan from = SpanOf(inputs.As<Napi::Array>().Get(i));
      const CipherSpan to = SpanOf(outputs.As<Napi::Array>().Get(i));
      if (from.size != to.size) throw Napi::RangeError::New(inputs.Env(), "parts differ in size");
      parts.push_back({to.data, to.size, from.data == to.data ? nullptr : from.data});
    }
    return parts;
  }
  // encrypt(nonce, header, from, to): returns the tag.
  Napi::Value Encrypt(const Napi::CallbackInfo& info) {
    const std::vector<CipherSpan> parts = SpansOf(info[2], info[3]);
    Bytes tag = Bytes::New(info.Env(), kAuthTagBytes);
    context_.Encrypt(SpanOf(info[0]).data, SpanOf(info[1]), parts.data(), parts.size(), tag.Data());
    return tag;
  }
  // open(nonce, header, from, to, tag): returns whether the tag is right.
  Napi::Value Decrypt(const Napi::CallbackInfo& info) {
    const std::vector<CipherSpan> parts = SpansOf(info[2], info[3]);
    return Napi::Boolean::New(info.Env(),
                              context_.Decrypt(SpanOf(info[0]).data, SpanOf(info[1]), parts.data(),
                                               parts.size(), SpanOf(info[4]).data));
  }

  GcmContext context_;
};

}  // namespace

void RegisterCrypto(Napi::Env env, Napi::Object exports) {
  exports.Set("AesGcm", AesGcmWrap::Define(env));
  exports.Set("FrameEncryptor", FrameEncryptorWrap::Define(env));
  exports.Set("FrameOpener", FrameDecryptorWrap::Define(env));
}

}  // namespace dwcp
