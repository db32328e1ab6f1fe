// The JavaScript wrapper of a DirtyTracker. Implements `DirtyTracker` of src/ports/memory.ts.
#pragma once
#include <napi.h>

#include <functional>
#include <memory>
#include <mutex>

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
  // What the threads of scans share with this object.
  struct Shared {
    std::mutex mutex;
    std::unique_ptr<DirtyTracker> tracker;
    bool is_stopped = false;
  };
  struct Result {
    DirtyTracker::Slice slice;
    uint64_t dirty_pages = 0;
    double elapsed_us = 0;
  };
  using Work = std::function<void(DirtyTracker&, PageSet*, Result*)>;

  Napi::Value Backend(const Napi::CallbackInfo& info);
  // These take (into, flag, done), and work on another thread.
  void Scan(const Napi::CallbackInfo& info);
  void TrackNextSlice(const Napi::CallbackInfo& info);
  void Start(const Napi::CallbackInfo& info, Work work);
  void Stop(const Napi::CallbackInfo& info);
  void Close(const Napi::CallbackInfo& info);
  void End(void (*end)(std::unique_ptr<DirtyTracker>*));

  const std::shared_ptr<Shared> shared_ = std::make_shared<Shared>();
  pid_t pid_;
  const char* backend_;
  bool waits_for_process_;
  uint64_t size_bytes_ = 0;
};

}  // namespace dwcp
