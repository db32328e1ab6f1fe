// Owns a relay of a QEMU migration, and passes its events to a JavaScript listener.
#pragma once
#include <napi.h>

#include <memory>
#include <vector>

#include "binding/native_error.h"
#include "qemu/relay.h"

namespace dwcp {

// Used like a pointer to the relay, which is null once it is closed.
template <typename Relay>
class RunningRelay {
 public:
  RunningRelay() = default;
  ~RunningRelay() { Close(); }
  RunningRelay(const RunningRelay&) = delete;
  RunningRelay& operator=(const RunningRelay&) = delete;

  // `arguments` go to the relay's constructor. Throws a JavaScript error if that fails.
  template <typename... Arguments>
  void Start(const Napi::Value& listener, const Arguments&... arguments) {
    const Napi::Env env = listener.Env();
    notify_ = Napi::ThreadSafeFunction::New(env, listener.As<Napi::Function>(), "dwcp qemu", 0, 1);
    notify_.Unref(env);
    env_ = env;
    // Hooks run in reverse order, so at exit the relay's thread ends before Node frees `notify_`.
    napi_add_env_cleanup_hook(env_, CloseAtExit, this);
    const auto notify = [notify = notify_, slot = slot_] {
      notify.NonBlockingCall([slot](Napi::Env, Napi::Function listener) {
        if (*slot != nullptr) Deliver((*slot)->TakeEvents(), listener);
      });
    };
    WithNativeErrors(env, [&]() -> Napi::Value {
      *slot_ = std::make_unique<Relay>(notify, arguments...);
      return env.Undefined();
    });
  }

  void Close() {
    if (env_ == nullptr) return;
    napi_remove_env_cleanup_hook(env_, CloseAtExit, this);
    env_ = nullptr;
    if (*slot_ != nullptr) (*slot_)->Stop();
    slot_->reset();
    notify_.Release();
  }

  explicit operator bool() const { return *slot_ != nullptr; }
  Relay* operator->() const { return slot_->get(); }

 private:
  static void CloseAtExit(void* self) { static_cast<RunningRelay*>(self)->Close(); }

  static void Deliver(const std::vector<qemu::RelayEvent>& events, Napi::Function listener) {
    if (events.empty()) return;
    Napi::Array batch = Napi::Array::New(listener.Env(), events.size());
    for (uint32_t i = 0; i < events.size(); i++) {
      Napi::Object event = Napi::Object::New(listener.Env());
      event.Set("type", events[i].type);
      event.Set("message", events[i].message);
      batch.Set(i, event);
    }
    listener.Call({batch});
  }

  napi_env env_ = nullptr;
  Napi::ThreadSafeFunction notify_;
  // Shared with the queued calls, which may run after the relay is closed.
  std::shared_ptr<std::unique_ptr<Relay>> slot_ = std::make_shared<std::unique_ptr<Relay>>();
};

}  // namespace dwcp
