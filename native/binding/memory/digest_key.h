// Creates a PageDigester from a key that JavaScript passes.
#pragma once
#include <napi.h>

#include "binding/native_error.h"
#include "memory/page_digester.h"

namespace dwcp {

// `value` is the key, or null where the hosts share none.
inline PageDigester DigesterOf(const Napi::Value& value) {
  if (value.IsNull()) return WithNativeErrors(value.Env(), PageDigester::Public);
  const auto key = value.As<Napi::Uint8Array>();
  if (key.ByteLength() != kDigestKeyBytes) {
    throw Napi::RangeError::New(value.Env(), "a digest key must be 16 bytes long");
  }
  return WithNativeErrors(value.Env(), [&] { return PageDigester::Keyed(key.Data()); });
}

}  // namespace dwcp
