// The JavaScript class StorageCall: one file operation on a thread that nobody ever joins, so that
// storage which hangs holds up neither libuv's pool nor the exit of the process.
#include "binding/storage_call_binding.h"

#include <pthread.h>

#include <cerrno>
#include <memory>
#include <mutex>
#include <new>
#include <string>
#include <system_error>
#include <thread>
#include <vector>

#include "binding/native_error.h"
#include "disk/file_operations.h"

namespace dwcp {
namespace {

// Shared by the JavaScript object and the thread, either of which may end first.
struct Progress {
  std::mutex mutex;
  std::string place;
  bool has_ended = false;
  int error = 0;
  std::string answer;
  // Null unless JavaScript listens, and its environment is alive.
  Napi::ThreadSafeFunction listener;
};

// Requires the mutex.
void NotifyListener(Progress* progress) {
  if (!progress->has_ended || progress->listener == nullptr) return;
  // Not `Call`, which throws if the process is ending and no longer runs JavaScript.
  const auto call = [](Napi::Env env, Napi::Function listener) {
    napi_call_function(env, env.Undefined(), listener, 0, nullptr, nullptr);
  };
  if (progress->listener.NonBlockingCall(call) == napi_ok) progress->listener.Release();
  progress->listener = {};
}

void Run(const disk::FileRequest& request, Progress* progress) {
  pthread_setname_np(pthread_self(), "dwcp-storage");
  std::string answer;
  int error = 0;
  try {
    answer = disk::Perform(request, [progress](const std::string& place) {
      const std::lock_guard lock(progress->mutex);
      progress->place = place;
    });
  } catch (const std::system_error& failure) {
    error = failure.code().value();
  } catch (const std::bad_alloc&) {
    error = ENOMEM;
  }
  const std::lock_guard lock(progress->mutex);
  progress->answer = std::move(answer);
  progress->error = error;
  progress->has_ended = true;
  NotifyListener(progress);
}

// Reads the arguments (operation, path, text, numbers, avoided).
disk::FileRequest RequestFrom(const Napi::CallbackInfo& info) {
  disk::FileRequest request;
  request.operation = info[0].As<Napi::String>();
  request.path = info[1].As<Napi::String>();
  const auto text = info[2].As<Napi::Buffer<char>>();
  request.text.assign(text.Data(), text.Length());
  const auto numbers = info[3].As<Napi::Array>();
  for (uint32_t i = 0; i < numbers.Length(); i++)
    request.numbers.push_back(numbers.Get(i).As<Napi::Number>().Int64Value());
  const auto avoided = info[4].As<Napi::Array>();
  for (uint32_t i = 0; i < avoided.Length(); i++)
    request.avoided.insert(avoided.Get(i).As<Napi::String>());
  return request;
}

class StorageCall : public Napi::ObjectWrap<StorageCall> {
 public:
  static Napi::Function Define(Napi::Env env) {
    return DefineClass(env, "StorageCall",
                       {InstanceMethod<&StorageCall::Place>("place"),
                        InstanceMethod<&StorageCall::HasEnded>("hasEnded"),
                        InstanceMethod<&StorageCall::OnEnd>("onEnd"),
                        InstanceMethod<&StorageCall::TakeResult>("takeResult")});
  }

  explicit StorageCall(const Napi::CallbackInfo& info) : ObjectWrap(info) {
    const disk::FileRequest request = RequestFrom(info);
    progress_->place = request.path;
    WithNativeErrors(info.Env(), [&] {
      std::thread([request, progress = progress_] { Run(request, progress.get()); }).detach();
    });
  }

 private:
  Napi::Value Place(const Napi::CallbackInfo& info) {
    const std::lock_guard lock(progress_->mutex);
    return Napi::String::New(info.Env(), progress_->place);
  }

  Napi::Value HasEnded(const Napi::CallbackInfo& info) {
    const std::lock_guard lock(progress_->mutex);
    return Napi::Boolean::New(info.Env(), progress_->has_ended);
  }

  void OnEnd(const Napi::CallbackInfo& info) {
    const auto forget = [progress = progress_](Napi::Env) {
      const std::lock_guard lock(progress->mutex);
      progress->listener = {};
    };
    const auto listener = Napi::ThreadSafeFunction::New(info.Env(), info[0].As<Napi::Function>(),
                                                        "dwcp-storage", 0, 1, forget);
    listener.Unref(info.Env());
    const std::lock_guard lock(progress_->mutex);
    progress_->listener = listener;
    NotifyListener(progress_.get());
  }

  // The thread has ended, so this needs no lock.
  Napi::Value TakeResult(const Napi::CallbackInfo& info) {
    if (progress_->error != 0) return Napi::Number::New(info.Env(), progress_->error);
    const std::string answer = std::move(progress_->answer);
    return Napi::Buffer<char>::Copy(info.Env(), answer.data(), answer.size());
  }

  const std::shared_ptr<Progress> progress_ = std::make_shared<Progress>();
};

}  // namespace

void RegisterStorageCalls(Napi::Env env, Napi::Object exports) {
  exports.Set("StorageCall", StorageCall::Define(env));
}

}  // namespace dwcp
