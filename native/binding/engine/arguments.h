// Converts the arguments and results of the engine's calls.
#pragma once
#include <napi.h>

#include <cstring>

#include "engine/transfer/transfer_name.h"

namespace dwcp {

inline int Int(const Napi::CallbackInfo& info, size_t index) {
  return info[index].As<Napi::Number>().Int32Value();
}

inline uint64_t ToUint64(const Napi::CallbackInfo& info, size_t index) {
  return static_cast<uint64_t>(info[index].As<Napi::Number>().Int64Value());
}

inline TransferName Name(const Napi::CallbackInfo& info, size_t index) {
  return {ToUint64(info, index), info[index + 1].As<Napi::Number>().Uint32Value()};
}

inline Napi::Value ErrnoName(Napi::Env env, int error_number) {
  if (error_number == 0) return env.Null();
  const char* name = strerrorname_np(error_number);
  return Napi::String::New(env, name == nullptr ? "UNKNOWN" : name);
}

// Returns a non-negative `result` as a number, and a negative one as its errno name.
inline Napi::Value HandleOrErrno(Napi::Env env, int result) {
  if (result < 0) return ErrnoName(env, -result);
  return Napi::Number::New(env, result);
}

}  // namespace dwcp
