#include "binding/qemu_relay_wrap.h"

#include <string>
#include <vector>

#include "binding/memory/digest_key.h"
#include "binding/memory/page_set_wrap.h"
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

void Set(Napi::Object object, const char* name, uint64_t value) {
  object.Set(name, Napi::Number::New(object.Env(), static_cast<double>(value)));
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
                     {InstanceMethod<&QemuSourceWrap::TakeDirty>("takeDirty"),
                      InstanceMethod<&QemuSourceWrap::SetReading>("setReading"),
                      InstanceMethod<&QemuSourceWrap::EndRound>("endRound"),
                      InstanceMethod<&QemuSourceWrap::Release>("release"),
                      InstanceMethod<&QemuSourceWrap::Counters>("counters"),
                      InstanceMethod<&QemuSourceWrap::Close>("close")});
}

QemuSourceWrap::QemuSourceWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
  const auto shadow = RegionWrap::From(info[1]).region();
  const std::string listen_path = info[2].As<Napi::String>();
  const std::string control_path = info[3].As<Napi::String>();
  const auto backlog_bytes = static_cast<uint64_t>(info[4].As<Napi::Number>().Int64Value());
  notify_ =
      Napi::ThreadSafeFunction::New(info.Env(), info[0].As<Napi::Function>(), "dwcp qemu", 0, 1);
  notify_.Unref(info.Env());
  auto slot = std::make_shared<std::weak_ptr<qemu::Source>>();
  closed_ = true;
  WithNativeErrors(info.Env(), [&]() -> Napi::Value {
    source_ = std::make_shared<qemu::Source>(NotifyThrough<qemu::Source>(notify_, slot), shadow,
                                             listen_path, control_path, backlog_bytes);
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

Napi::Value QemuSourceWrap::TakeDirty(const Napi::CallbackInfo& info) {
  PageSet& pages = PageSetWrap::From(info[0]).set();
  if (closed_) return Napi::Number::New(info.Env(), 0);
  if (pages.page_count() != source_->page_count()) {
    throw Napi::RangeError::New(info.Env(), "the page set and the region differ in size");
  }
  return Napi::Number::New(info.Env(), static_cast<double>(source_->TakeDirty(&pages)));
}

void QemuSourceWrap::SetReading(const Napi::CallbackInfo& info) {
  if (!closed_) source_->SetReading(info[0].As<Napi::Boolean>());
}

void QemuSourceWrap::EndRound(const Napi::CallbackInfo&) {
  if (!closed_) source_->EndRound();
}

// JavaScript method release(lastSequence): sends the VM's device state, which was held back until
// the last memory page was on its way. `lastSequence` numbers the last chunk of pages.
void QemuSourceWrap::Release(const Napi::CallbackInfo& info) {
  if (!closed_) source_->Release(static_cast<uint64_t>(info[0].As<Napi::Number>().Int64Value()));
}

Napi::Value QemuSourceWrap::Counters(const Napi::CallbackInfo& info) {
  if (closed_) return info.Env().Null();
  const qemu::SourceCounters counters = source_->counters();
  Napi::Object out = Napi::Object::New(info.Env());
  Set(out, "pages", counters.pages);
  Set(out, "zeroPages", counters.zero_pages);
  Set(out, "stillZeroPages", counters.still_zero_pages);
  Set(out, "dirtyPages", counters.dirty_pages);
  Set(out, "shadowPages", counters.shadow_pages);
  return out;
}

Napi::Function QemuTargetWrap::Define(Napi::Env env) {
  return DefineClass(env, "QemuTarget",
                     {InstanceMethod<&QemuTargetWrap::Feed>("feed"),
                      InstanceMethod<&QemuTargetWrap::Replace>("replace"),
                      InstanceMethod<&QemuTargetWrap::TakeConnection>("takeConnection"),
                      InstanceMethod<&QemuTargetWrap::AllowPlacing>("allowPlacing"),
                      InstanceMethod<&QemuTargetWrap::Counters>("counters"),
                      InstanceMethod<&QemuTargetWrap::Fed>("fed"),
                      InstanceMethod<&QemuTargetWrap::Close>("close")});
}

QemuTargetWrap::QemuTargetWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
  const auto staging = RegionWrap::From(info[1]).region();
  const PageDigester digester = DigesterOf(info[4]);
  const auto ram_pages = static_cast<uint64_t>(info[5].As<Napi::Number>().Int64Value());
  const std::string listen_path = info[2].As<Napi::String>();
  const std::string qemu_path = info[3].As<Napi::String>();
  notify_ =
      Napi::ThreadSafeFunction::New(info.Env(), info[0].As<Napi::Function>(), "dwcp qemu", 0, 1);
  notify_.Unref(info.Env());
  auto slot = std::make_shared<std::weak_ptr<qemu::Target>>();
  closed_ = true;
  WithNativeErrors(info.Env(), [&]() -> Napi::Value {
    target_ = std::make_shared<qemu::Target>(NotifyThrough<qemu::Target>(notify_, slot), staging,
                                             listen_path, qemu_path, digester, ram_pages);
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

// JavaScript method feed(pages, zeros, last): queues a set of data pages and a set of zero pages
// for the destination QEMU. If `last` is true, the device state follows them.
void QemuTargetWrap::Feed(const Napi::CallbackInfo& info) {
  if (closed_) return;
  const PageSet& pages = PageSetWrap::From(info[0]).set();
  const PageSet& zeros = PageSetWrap::From(info[1]).set();
  if (info[2].As<Napi::Boolean>()) return target_->Finish(pages, zeros);
  target_->Feed(pages, zeros);
}

// fed(ramPages): returns the digests of the pages given to QEMU, or null if the relay is closed or
// has no digests.
Napi::Value QemuTargetWrap::Fed(const Napi::CallbackInfo& info) {
  const auto ram_pages = static_cast<uint64_t>(info[0].As<Napi::Number>().Int64Value());
  if (closed_ || ram_pages > target_->fed().page_count()) return info.Env().Null();
  auto out = Napi::Buffer<PageDigest>::New(info.Env(), ram_pages);
  return target_->fed().CopyRam(ram_pages, out.Data()) ? out : info.Env().Null();
}

void QemuTargetWrap::Replace(const Napi::CallbackInfo& info) {
  if (closed_) return;
  const std::string qemu_path = info[0].As<Napi::String>();
  WithNativeErrors(info.Env(), [&]() -> Napi::Value {
    target_->Replace(qemu_path);
    return info.Env().Undefined();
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

void QemuTargetWrap::AllowPlacing(const Napi::CallbackInfo& info) {
  if (!closed_) target_->AllowPlacing(RamPlaceOf(info, 0));
}

Napi::Value QemuTargetWrap::Counters(const Napi::CallbackInfo& info) {
  if (closed_) return info.Env().Null();
  const qemu::TargetCounters counters = target_->counters();
  Napi::Object out = Napi::Object::New(info.Env());
  Set(out, "pages", counters.pages);
  Set(out, "fedPages", counters.fed_pages);
  Set(out, "fedZeroPages", counters.fed_zero_pages);
  Set(out, "queuedPages", counters.queued_pages);
  Set(out, "queuedZeroPages", counters.queued_zero_pages);
  Set(out, "lastSequence", counters.last_sequence);
  Set(out, "busyUs", counters.busy_us);
  return out;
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
