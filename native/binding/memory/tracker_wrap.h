// The JavaScript wrapper of a DirtyTracker. Implements `DirtyTracker` of src/ports/memory.ts.
#pragma once
#include <napi.h>

#include <memory>

#include "memory/tracking/dirty_tracker.h"

namespace dwcp {

class TrackerWrap : public Napi::ObjectWrap<TrackerWrap> {
 public:
  static void Register(Napi::Env env, Napi::Object exports);
  // Takes (backend, pid, address: BigInt, region) for the backends 'auto', 'pagemap-scan',
  // 'soft-dirty' and 'rehash'. Takes (backend, pid, BigUint64Array of each mapping's address, size
  // and fd) for 'outside' and 'outside-kvm'.
  explicit TrackerWrap(const Napi::CallbackInfo& info);

 private:
  Napi::Value Backend(const Napi::CallbackInfo& info);
  Napi::Value Scan(const Napi::CallbackInfo& info);
  Napi::Value TrackNextSlice(const Napi::CallbackInfo& info);
  void Stop(const Napi::CallbackInfo& info);
  void Close(const Napi::CallbackInfo& info);
  DirtyTracker& Tracker(const Napi::CallbackInfo& info) const;

  std::unique_ptr<DirtyTracker> tracker_;
  std::unique_ptr<DirtyTracker> stopped_;
};

}  // namespace dwcp
