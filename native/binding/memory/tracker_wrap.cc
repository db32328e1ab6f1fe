#include "binding/memory/tracker_wrap.h"

#include <chrono>
#include <future>
#include <map>
#include <string>
#include <system_error>

#include "binding/memory/page_set_wrap.h"
#include "binding/memory/region_wrap.h"
#include "binding/native_error.h"
#include "binding/own_thread.h"

namespace dwcp {
namespace {

// Lifting the protection takes 3 ms for each GiB.
constexpr uint64_t kEndAtOnceBytesMax = uint64_t{2} << 30;

// The trackers that are ending on other threads, by process. A process can have only one tracker.
thread_local std::map<pid_t, std::shared_future<void>> endings;

void AwaitEnding(pid_t pid) {
  for (auto at = endings.begin(); at != endings.end();) {
    if (at->first == pid) at->second.wait();
    const bool is_over = at->second.wait_for(std::chrono::seconds(0)) == std::future_status::ready;
    at = is_over ? endings.erase(at) : std::next(at);
  }
}

// With "auto", tries the backends from best to worst. The last one, rehashing, always works.
std::unique_ptr<DirtyTracker> MakeTracker(const std::string& backend, pid_t pid, uint64_t address,
                                          const std::shared_ptr<Region>& region) {
  const bool is_any = backend == "auto";
  if (is_any || backend == "pagemap-scan") {
    try {
      return MakePagemapTracker(pid, address, region);
    } catch (const std::system_error&) {
      if (!is_any) throw;
    }
  }
  if (is_any || backend == "soft-dirty") {
    try {
      return MakeSoftDirtyTracker(pid, address, region);
    } catch (const std::system_error&) {
      if (!is_any) throw;
    }
  }
  return MakeRehashTracker(region);
}

// Reads a flat array of (address, size, descriptor) triples, one for each mapping.
std::vector<SharedMapping> MappingsIn(const Napi::Value& value) {
  const auto numbers = value.As<Napi::BigUint64Array>();
  std::vector<SharedMapping> mappings;
  for (size_t index = 0; index + 2 < numbers.ElementLength(); index += 3) {
    mappings.push_back(
        {{numbers[index], numbers[index + 1]}, static_cast<int>(numbers[index + 2])});
  }
  return mappings;
}

}  // namespace

void TrackerWrap::Register(Napi::Env env, Napi::Object exports) {
  exports.Set("DirtyTracker",
              DefineClass(env, "DirtyTracker",
                          {InstanceAccessor<&TrackerWrap::Backend>("backend", napi_enumerable),
                           InstanceMethod<&TrackerWrap::Scan>("scan"),
                           InstanceMethod<&TrackerWrap::TrackNextSlice>("trackNextSlice"),
                           InstanceMethod<&TrackerWrap::Stop>("stop"),
                           InstanceMethod<&TrackerWrap::Close>("close")}));
}

TrackerWrap::TrackerWrap(const Napi::CallbackInfo& info)
    : Napi::ObjectWrap<TrackerWrap>(info), pid_(info[1].As<Napi::Number>()) {
  const std::string backend = info[0].As<Napi::String>();
  AwaitEnding(pid_);
  shared_->tracker = WithNativeErrors(info.Env(), [&] {
    if (backend == "outside" || backend == "outside-kvm") {
      const std::vector<SharedMapping> mappings = MappingsIn(info[2]);
      for (const SharedMapping& mapping : mappings) size_bytes_ += mapping.range.size_bytes;
      return MakeOutsideTracker(pid_, mappings, backend == "outside-kvm");
    }
    bool lossless = false;
    const uint64_t address = info[2].As<Napi::BigInt>().Uint64Value(&lossless);
    return MakeTracker(backend, pid_, address, RegionWrap::From(info[3]).region());
  });
  backend_ = shared_->tracker->backend();
  waits_for_process_ = shared_->tracker->WaitsForProcess();
}

Napi::Value TrackerWrap::Backend(const Napi::CallbackInfo& info) {
  return Napi::String::New(info.Env(), backend_);
}

void TrackerWrap::Scan(const Napi::CallbackInfo& info) {
  const bool is_paused = info[1].ToBoolean();
  Start(info, [is_paused](DirtyTracker& tracker, PageSet* pages, Result* result) {
    result->dirty_pages = is_paused ? tracker.ScanPaused(pages) : tracker.Scan(pages);
  });
}

void TrackerWrap::TrackNextSlice(const Napi::CallbackInfo& info) {
  const bool skips_holes = info[1].ToBoolean();
  Start(info, [skips_holes](DirtyTracker& tracker, PageSet* pages, Result* result) {
    result->slice = tracker.TrackNextSlice(pages, skips_holes);
  });
}

void TrackerWrap::Start(const Napi::CallbackInfo& info, Work work) {
  const auto pages = std::make_shared<PageSet>(PageSetWrap::From(info[0]).set().page_count());
  const auto result = std::make_shared<Result>();
  std::function<void()> run = [shared = shared_, work = std::move(work), pages, result] {
    const std::lock_guard<std::mutex> lock(shared->mutex);
    if (shared->is_stopped) {
      throw std::system_error(ECANCELED, std::generic_category(), "the dirty tracker is closed");
    }
    const auto started = std::chrono::steady_clock::now();
    work(*shared->tracker, pages.get(), result.get());
    const auto elapsed = std::chrono::steady_clock::now() - started;
    result->elapsed_us = std::chrono::duration_cast<std::chrono::microseconds>(elapsed).count();
  };
  if (waits_for_process_) {
    const auto outcome = std::async(std::launch::deferred, run).share();
    outcome.wait();
    run = [outcome] { outcome.get(); };
  }
  const auto into = std::make_shared<Napi::ObjectReference>(Napi::Persistent(info[0].ToObject()));
  RunOnOwnThread("dwcp-scan", info[2], std::move(run), [into, pages, result](Napi::Env env) {
    PageSetWrap::From(into->Value()).set().Union(*pages);
    Napi::Object answer = Napi::Object::New(env);
    answer["dirtyPages"] = static_cast<double>(result->dirty_pages);
    answer["elapsedUs"] = result->elapsed_us;
    answer["skippedPages"] = static_cast<double>(result->slice.skipped_pages);
    answer["pagesLeft"] = static_cast<double>(result->slice.pages_left);
    return answer;
  });
}

void TrackerWrap::Stop(const Napi::CallbackInfo&) {
  End([](std::unique_ptr<DirtyTracker>* tracker) { (*tracker)->Stop(); });
}

void TrackerWrap::Close(const Napi::CallbackInfo&) {
  End([](std::unique_ptr<DirtyTracker>* tracker) { tracker->reset(); });
}

// Ends a large tracker, or one that is scanning, on another thread.
void TrackerWrap::End(void (*end)(std::unique_ptr<DirtyTracker>*)) {
  const auto finish = [shared = shared_, end] {
    shared->is_stopped = true;
    if (shared->tracker != nullptr) end(&shared->tracker);
  };
  if (size_bytes_ <= kEndAtOnceBytesMax) {
    const std::unique_lock<std::mutex> lock(shared_->mutex, std::try_to_lock);
    if (lock.owns_lock()) return finish();
  }
  std::shared_future<void>& ending = endings[pid_];
  ending = std::async(std::launch::async | std::launch::deferred,
                      [shared = shared_, finish, earlier = ending] {
                        if (earlier.valid()) earlier.wait();
                        const std::lock_guard<std::mutex> lock(shared->mutex);
                        finish();
                      });
}

}  // namespace dwcp
