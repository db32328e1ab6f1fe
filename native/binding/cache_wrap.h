// The JavaScript wrapper of this host's page cache. It owns the on-disk store, and the background
// thread that adds migrated pages to it.
#pragma once
#include <napi.h>

#include <memory>

#include "cache/content_filler.h"
#include "cache/content_store.h"

namespace dwcp {

class ContentCacheWrap : public Napi::ObjectWrap<ContentCacheWrap> {
 public:
  static Napi::Function Define(Napi::Env env);
  // Unwraps `value`. Throws a TypeError if it is not a ContentCache.
  static ContentCacheWrap& From(const Napi::Value& value);
  // JavaScript arguments: (directory, bytesMax, secret).
  explicit ContentCacheWrap(const Napi::CallbackInfo& info);

  // Throws if the cache was closed.
  std::shared_ptr<ContentStore> store() const;

 private:
  Napi::Value Keep(const Napi::CallbackInfo& info);
  Napi::Value Counters(const Napi::CallbackInfo& info);
  void Close(const Napi::CallbackInfo& info);

  std::shared_ptr<ContentStore> store_;
  std::unique_ptr<ContentFiller> filler_;
};

void RegisterCache(Napi::Env env, Napi::Object exports);

}  // namespace dwcp
