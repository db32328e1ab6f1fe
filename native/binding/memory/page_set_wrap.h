// The JavaScript wrapper of a PageSet. Implements `PageSet` of src/ports/memory.ts.
#pragma once
#include <napi.h>

#include "memory/page_set.h"

namespace dwcp {

class PageSetWrap : public Napi::ObjectWrap<PageSetWrap> {
 public:
  static void Register(Napi::Env env, Napi::Object exports);
  // Unwraps `value`. Throws a TypeError if it is not a PageSet.
  static PageSetWrap& From(const Napi::Value& value);

  explicit PageSetWrap(const Napi::CallbackInfo& info);

  PageSet& set() { return set_; }

 private:
  Napi::Value PageCount(const Napi::CallbackInfo& info);
  Napi::Value Size(const Napi::CallbackInfo& info);
  void AddAll(const Napi::CallbackInfo& info);
  void Clear(const Napi::CallbackInfo& info);
  void Include(const Napi::CallbackInfo& info);
  void Exclude(const Napi::CallbackInfo& info);
  const PageSet& OtherArgument(const Napi::CallbackInfo& info) const;
  void AddRange(const Napi::CallbackInfo& info);
  Napi::Value FirstPages(const Napi::CallbackInfo& info);
  // Single-page access, for tests.
  void Add(const Napi::CallbackInfo& info);
  Napi::Value Has(const Napi::CallbackInfo& info);
  uint64_t PageArgument(const Napi::CallbackInfo& info) const;

  PageSet set_;
};

}  // namespace dwcp
