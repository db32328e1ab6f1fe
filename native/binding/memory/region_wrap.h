// The JavaScript wrapper of a Region. Implements `Region` of src/ports/memory.ts, and also exposes
// the file descriptor.
#pragma once
#include <napi.h>

#include <memory>

#include "memory/region.h"

namespace dwcp {

class RegionWrap : public Napi::ObjectWrap<RegionWrap> {
 public:
  static void Register(Napi::Env env, Napi::Object exports);
  static Napi::Object New(Napi::Env env, std::shared_ptr<Region> region);
  // Unwraps `value`. Throws a TypeError if it is not a Region.
  static RegionWrap& From(const Napi::Value& value);

  explicit RegionWrap(const Napi::CallbackInfo& info);

  // Throws when the region is closed. Work on other threads must keep the pointer.
  std::shared_ptr<Region> region() const;
  // Like region(), but also accepts an unmapped region, which only a transfer can use.
  std::shared_ptr<Region> pages() const;

 private:
  Napi::Value SizeBytes(const Napi::CallbackInfo& info);
  Napi::Value PageBytes(const Napi::CallbackInfo& info);
  Napi::Value Fd(const Napi::CallbackInfo& info);
  Napi::Value IsLost(const Napi::CallbackInfo& info);
  Napi::Value IsEmpty(const Napi::CallbackInfo& info);
  void Close(const Napi::CallbackInfo& info);

  std::shared_ptr<Region> region_;
  uint64_t size_bytes_ = 0;
};

}  // namespace dwcp
