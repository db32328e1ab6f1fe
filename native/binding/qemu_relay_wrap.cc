#include "binding/qemu_relay_wrap.h"

#include <string>
#include <vector>

#include "binding/memory/digest_binding.h"
#include "binding/memory/digest_key.h"
#include "binding/memory/region_wrap.h"
#include "binding/native_error.h"

namespace dwcp {
namespace {

// Queued callbacks hold a weak pointer, because one may run after the relay is destroyed.
template <typename T>
using Slot = std::shared_ptr<std::weak_ptr<T>>;

template <typename T>
void Deliver(Napi::Env env, Napi::Function listener, const Slot<T>& slot) {
  std::shared_ptr<T> relay = slot->lock();
  if (relay == nullptr) return;
  const std::vector<qemu::RelayEvent> events = relay->TakeEvents();
  if (events.empty()) return;
  Napi::Array batch = Napi::Array::New(env, events.size());
  for (uint32_t i = 0; i < events.size(); i++) {
    Napi::Object event = Napi::Object::New(env);
    event.Set("type", events[i].type);
    event.Set("message", events[i].message);
    batch.Set(i, event);
  }
  listener.Call({batch});
}

template <typename T>
qemu::Relay::Notify NotifyThrough(Napi::ThreadSafeFunction notify, Slot<T> slot) {
  return [notify, slot]() {
    notify.NonBlockingCall(
        [slot](Napi::Env env, Napi::Function listener) { Deliver<T>(env, listener, slot); });
  };
}

template <typename T>
void StopWithEnvironment(Napi::Env env, const std::shared_ptr<T>& relay) {
  env.AddCleanupHook([weak = std::weak_ptr<T>(relay)]() {
    if (std::shared_ptr<T> running = weak.lock()) running->Stop();
  });
}

// Reads the arguments (pid, address, ramPages), from `first` on.
qemu::RamPlace RamPlaceOf(const Napi::CallbackInfo& info, size_t first) {
  bool is_lossless = false;
  return {info[first].As<Napi::Number>().Int32Value(),
          info[first + 1].As<Napi::BigInt>().Uint64Value(&is_lossless),
          static_cast<uint64_t>(info[first + 2].As<Napi::Number>().Int64Value())};
}

}  // namespace

Napi::Function QemuSourceWrap::Define(Napi::Env env) {
  return DefineClass(env, "QemuSource",
                     {InstanceMethod<&QemuSourceWrap::Pages>("pages"),
                      InstanceMethod<&QemuSourceWrap::SetReading>("setReading"),
                      InstanceMethod<&QemuSourceWrap::AwaitCarried>("awaitCarried"),
                      InstanceMethod<&QemuSourceWrap::Close>("close")});
}

QemuSourceWrap::QemuSourceWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
  const std::string listen_path = info[1].As<Napi::String>();
  const std::string control_path = info[2].As<Napi::String>();
  qemu::BlockChoice choice{static_cast<uint64_t>(info[3].As<Napi::Number>().Int64Value()), {}};
  const auto first = info[4].As<Napi::Array>();
  for (uint32_t i = 0; i < first.Length(); i++) choice.first.push_back(first.Get(i).ToString());
  choice.staging_bytes = static_cast<uint64_t>(info[5].As<Napi::Number>().Int64Value());
  notify_ =
      Napi::ThreadSafeFunction::New(info.Env(), info[0].As<Napi::Function>(), "dwcp qemu", 0, 1);
  notify_.Unref(info.Env());
  auto slot = std::make_shared<std::weak_ptr<qemu::Source>>();
  closed_ = true;
  WithNativeErrors(info.Env(), [&]() -> Napi::Value {
    source_ = std::make_shared<qemu::Source>(NotifyThrough<qemu::Source>(notify_, slot),
                                             listen_path, control_path, choice);
    return info.Env().Undefined();
  });
  closed_ = false;
  *slot = source_;
  StopWithEnvironment(info.Env(), source_);
}

QemuSourceWrap::~QemuSourceWrap() { Stop(); }

void QemuSourceWrap::Stop() {
  if (closed_) return;
  closed_ = true;
  source_->Stop();
  source_.reset();
  notify_.Release();
}

void QemuSourceWrap::Close(const Napi::CallbackInfo&) { Stop(); }

Napi::Value QemuSourceWrap::Pages(const Napi::CallbackInfo& info) {
  const std::shared_ptr<PageQueue> queue = closed_ ? nullptr : source_->pages();
  if (queue == nullptr) return info.Env().Null();
  return RegionWrap::New(info.Env(), Region::Of(queue, queue->page_count() * kPageBytes));
}

void QemuSourceWrap::SetReading(const Napi::CallbackInfo& info) {
  if (!closed_) source_->SetReading(info[0].As<Napi::Boolean>());
}

void QemuSourceWrap::AwaitCarried(const Napi::CallbackInfo&) {
  if (!closed_) source_->AwaitCarried();
}

Napi::Function QemuTargetWrap::Define(Napi::Env env) {
  return DefineClass(env, "QemuTarget",
                     {InstanceMethod<&QemuTargetWrap::Ram>("ram"),
                      InstanceMethod<&QemuTargetWrap::LastSequence>("lastSequence"),
                      InstanceMethod<&QemuTargetWrap::Finish>("finish"),
                      InstanceMethod<&QemuTargetWrap::Replace>("replace"),
                      InstanceMethod<&QemuTargetWrap::TakeConnection>("takeConnection"),
                      InstanceMethod<&QemuTargetWrap::Fed>("fed"),
                      InstanceMethod<&QemuTargetWrap::Close>("close")});
}

QemuTargetWrap::QemuTargetWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
  const qemu::TargetOptions options{info[1].As<Napi::String>(), info[2].As<Napi::String>(),
                                    info[3].As<Napi::Number>().Int32Value(),
                                    static_cast<uint64_t>(info[4].As<Napi::Number>().Int64Value()),
                                    DigesterOf(info[5])};
  notify_ =
      Napi::ThreadSafeFunction::New(info.Env(), info[0].As<Napi::Function>(), "dwcp qemu", 0, 1);
  notify_.Unref(info.Env());
  auto slot = std::make_shared<std::weak_ptr<qemu::Target>>();
  closed_ = true;
  WithNativeErrors(info.Env(), [&]() -> Napi::Value {
    target_ = std::make_shared<qemu::Target>(NotifyThrough<qemu::Target>(notify_, slot), options);
    return info.Env().Undefined();
  });
  closed_ = false;
  *slot = target_;
  StopWithEnvironment(info.Env(), target_);
}

QemuTargetWrap::~QemuTargetWrap() { Stop(); }

void QemuTargetWrap::Stop() {
  if (closed_) return;
  closed_ = true;
  target_->Stop();
  target_.reset();
  notify_.Release();
}

void QemuTargetWrap::Close(const Napi::CallbackInfo&) { Stop(); }

Napi::Value QemuTargetWrap::Ram(const Napi::CallbackInfo& info) {
  const qemu::TargetState state = closed_ ? qemu::TargetState{} : target_->state();
  if (state.ram == nullptr) return info.Env().Null();
  Napi::Array block_bytes = Napi::Array::New(info.Env(), state.blocks.size());
  for (uint32_t i = 0; i < state.blocks.size(); i++) {
    block_bytes.Set(i, static_cast<double>(state.blocks[i].bytes));
  }
  Napi::Object out = Napi::Object::New(info.Env());
  out.Set("region", RegionWrap::New(info.Env(), Region::Of(state.ram, state.ram->size_bytes())));
  out.Set("blockBytes", block_bytes);
  return out;
}

Napi::Value QemuTargetWrap::LastSequence(const Napi::CallbackInfo& info) {
  const uint64_t sequence = closed_ ? 0 : target_->state().last_sequence;
  return Napi::Number::New(info.Env(), static_cast<double>(sequence));
}

void QemuTargetWrap::Finish(const Napi::CallbackInfo&) {
  if (!closed_) target_->Finish();
}

Napi::Value QemuTargetWrap::Fed(const Napi::CallbackInfo& info) {
  const PageDigests* digests = closed_ ? nullptr : target_->fed().digests();
  if (digests == nullptr) return info.Env().Null();
  return WrapDigestTable(info.Env(), digests->Share(true));
}

// replace(qemuPath, pid)
Napi::Value QemuTargetWrap::Replace(const Napi::CallbackInfo& info) {
  const std::string qemu_path = info[0].As<Napi::String>();
  const pid_t pid = info[1].As<Napi::Number>().Int32Value();
  return WithNativeErrors(info.Env(), [&]() -> Napi::Value {
    return Napi::Boolean::New(info.Env(), !closed_ && target_->Replace(qemu_path, pid));
  });
}

// takeConnection(fd, pid, address, ramPages)
void QemuTargetWrap::TakeConnection(const Napi::CallbackInfo& info) {
  if (closed_) return;
  const qemu::RamPlace ram = RamPlaceOf(info, 1);
  WithNativeErrors(info.Env(), [&]() -> Napi::Value {
    target_->TakeConnection(info[0].As<Napi::Number>().Int32Value(), ram);
    return info.Env().Undefined();
  });
}

Napi::Function DeviceGateWrap::Define(Napi::Env env) {
  return DefineClass(env, "DeviceGate",
                     {InstanceMethod<&DeviceGateWrap::Open>("open"),
                      InstanceMethod<&DeviceGateWrap::Close>("close")});
}

DeviceGateWrap::DeviceGateWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
  const std::string listen_path = info[1].As<Napi::String>();
  const std::string onward_path = info[2].As<Napi::String>();
  notify_ =
      Napi::ThreadSafeFunction::New(info.Env(), info[0].As<Napi::Function>(), "dwcp qemu", 0, 1);
  notify_.Unref(info.Env());
  auto slot = std::make_shared<std::weak_ptr<qemu::DeviceGate>>();
  WithNativeErrors(info.Env(), [&]() -> Napi::Value {
    gate_ = std::make_shared<qemu::DeviceGate>(NotifyThrough<qemu::DeviceGate>(notify_, slot),
                                               listen_path, onward_path);
    return info.Env().Undefined();
  });
  *slot = gate_;
  StopWithEnvironment(info.Env(), gate_);
}

DeviceGateWrap::~DeviceGateWrap() { Stop(); }

void DeviceGateWrap::Stop() {
  if (gate_ == nullptr) return;
  gate_->Stop();
  gate_.reset();
  notify_.Release();
}

void DeviceGateWrap::Open(const Napi::CallbackInfo&) {
  if (gate_ != nullptr) gate_->Open();
}

void DeviceGateWrap::Close(const Napi::CallbackInfo&) { Stop(); }

}  // namespace dwcp
