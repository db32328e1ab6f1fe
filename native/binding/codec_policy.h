// Reads a codec policy from three consecutive JavaScript arguments: kind, codec, level.
#pragma once
#include <napi.h>

#include <string>

#include "codec/policy.h"

namespace dwcp {

inline const char* CodecName(Codec codec) {
  constexpr const char* kNames[] = {"none", "lz4", "zstd", "chain"};
  return kNames[static_cast<size_t>(codec)];
}

inline Codec CodecFrom(const Napi::Value& value) {
  const std::string name = value.As<Napi::String>();
  for (const Codec codec : {Codec::kLz4, Codec::kZstd, Codec::kChain}) {
    if (name == CodecName(codec)) return codec;
  }
  return Codec::kNone;
}

inline CodecPolicy PolicyFrom(const Napi::CallbackInfo& info, size_t first) {
  CodecPolicy policy;
  const std::string kind = info[first].As<Napi::String>();
  policy.kind = kind == "adaptive" ? CodecPolicy::Kind::kAdaptive
                : kind == "fixed"  ? CodecPolicy::Kind::kFixed
                                   : CodecPolicy::Kind::kRaw;
  policy.fixed = {CodecFrom(info[first + 1]), info[first + 2].As<Napi::Number>().Int32Value()};
  return policy;
}

}  // namespace dwcp
