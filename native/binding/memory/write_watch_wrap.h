// The JavaScript class WriteWatch(region). Its calls work on threads of their own, and each must
// complete before the same one is made again.
#pragma once
#include <napi.h>

#include <memory>

#include "writes/look_ahead.h"
#include "writes/write_sampler.h"

namespace dwcp {

class WriteWatchWrap : public Napi::ObjectWrap<WriteWatchWrap> {
 public:
  static Napi::Function Define(Napi::Env env);
  explicit WriteWatchWrap(const Napi::CallbackInfo& info);

 private:
  void Sample(const Napi::CallbackInfo& info);
  void RemoveHotPages(const Napi::CallbackInfo& info);
  void Close(const Napi::CallbackInfo& info);

  // All are null once closed.
  std::shared_ptr<Region> ram_;
  std::shared_ptr<WriteSampler> sampler_;
  std::shared_ptr<LookAhead> look_ahead_;
};

}  // namespace dwcp
