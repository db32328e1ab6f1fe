// Runs blocking work on a thread of its own. On libuv's pool of four, a few slow disks or long
// scans would hold up the writes of the log, and hanging storage would hold up a paused VM.
#pragma once
#include <napi.h>
#include <pthread.h>

#include <functional>
#include <memory>
#include <new>
#include <optional>
#include <system_error>
#include <thread>
#include <utility>

#include "binding/native_error.h"

namespace dwcp {

// Calls `done(error)` if `work` throws std::system_error, and otherwise `done(null, answer())`.
// `work` is destroyed before that, so it keeps nothing alive once the caller has the answer.
// `answer` stays on the JavaScript thread, and may hold references to JavaScript objects.
inline void RunOnOwnThread(const char* name, const Napi::Value& done, std::function<void()> work,
                           std::function<Napi::Value(Napi::Env)> answer = nullptr) {
  struct Job {
    std::function<void()> work;
    std::function<Napi::Value(Napi::Env)> answer;
    std::optional<std::system_error> error;
    std::thread thread;
  };
  const Napi::Env env = done.Env();
  auto* job = new Job{std::move(work), std::move(answer), {}, {}};
  const auto caller =
      Napi::ThreadSafeFunction::New(env, done.As<Napi::Function>(), name, 0, 1, [job](auto) {
        if (job->thread.joinable()) job->thread.join();
        delete job;
      });
  const auto run = [name, job, caller] {
    pthread_setname_np(pthread_self(), name);
    try {
      job->work();
    } catch (const std::system_error& error) {
      job->error = error;
    } catch (const std::bad_alloc&) {
      job->error.emplace(std::make_error_code(std::errc::not_enough_memory), name);
    }
    job->work = nullptr;
    const napi_status status = caller.BlockingCall([job](Napi::Env env, Napi::Function done) {
      if (job->error) return (void)done.Call({NativeError(env, *job->error).Value()});
      done.Call({env.Null(), job->answer ? job->answer(env) : env.Undefined()});
    });
    if (status == napi_ok) caller.Release();
  };
  try {
    job->thread = std::thread(run);
  } catch (const std::system_error& error) {
    caller.Release();
    throw NativeError(env, error);
  }
}

// Keeps an object from being garbage-collected, for the `answer` of RunOnOwnThread to capture.
inline std::shared_ptr<Napi::ObjectReference> Hold(const Napi::Value& object) {
  return std::make_shared<Napi::ObjectReference>(Napi::Persistent(object.As<Napi::Object>()));
}

}  // namespace dwcp
