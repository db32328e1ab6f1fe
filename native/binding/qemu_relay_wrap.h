// The JavaScript wrappers of the relays at the two ends of a QEMU migration. JavaScript sees page
// numbers, never page contents.
#pragma once
#include <napi.h>

#include <memory>

#include "qemu/device_gate.h"
#include "qemu/source.h"
#include "qemu/target.h"

namespace dwcp {

// The JavaScript class QemuSource(onEvents, shadow, listenPath, controlPath, backlogBytes). It
// reads the source QEMU's migration stream and copies the pages into the region `shadow`.
class QemuSourceWrap : public Napi::ObjectWrap<QemuSourceWrap> {
 public:
  static Napi::Function Define(Napi::Env env);
  explicit QemuSourceWrap(const Napi::CallbackInfo& info);
  ~QemuSourceWrap() override;

 private:
  Napi::Value TakeDirty(const Napi::CallbackInfo& info);
  void SetReading(const Napi::CallbackInfo& info);
  void EndRound(const Napi::CallbackInfo& info);
  void Release(const Napi::CallbackInfo& info);
  Napi::Value Counters(const Napi::CallbackInfo& info);
  void Close(const Napi::CallbackInfo& info);
  void Stop();

  std::shared_ptr<qemu::Source> source_;
  Napi::ThreadSafeFunction notify_;
  bool closed_ = false;
};

// The JavaScript class QemuTarget(onEvents, staging, listenPath, qemuPath, digestKey, ramPages). It
// writes a migration stream for the destination QEMU from the pages in the region `staging`.
class QemuTargetWrap : public Napi::ObjectWrap<QemuTargetWrap> {
 public:
  static Napi::Function Define(Napi::Env env);
  explicit QemuTargetWrap(const Napi::CallbackInfo& info);
  ~QemuTargetWrap() override;

 private:
  void Feed(const Napi::CallbackInfo& info);
  Napi::Value Fed(const Napi::CallbackInfo& info);
  void Replace(const Napi::CallbackInfo& info);
  void TakeConnection(const Napi::CallbackInfo& info);
  void AllowPlacing(const Napi::CallbackInfo& info);
  Napi::Value Counters(const Napi::CallbackInfo& info);
  void Close(const Napi::CallbackInfo& info);
  void Stop();

  std::shared_ptr<qemu::Target> target_;
  Napi::ThreadSafeFunction notify_;
  bool closed_ = false;
};

// The JavaScript class DeviceGate(onEvents, listenPath, onwardPath).
class DeviceGateWrap : public Napi::ObjectWrap<DeviceGateWrap> {
 public:
  static Napi::Function Define(Napi::Env env);
  explicit DeviceGateWrap(const Napi::CallbackInfo& info);
  ~DeviceGateWrap() override;

 private:
  void Open(const Napi::CallbackInfo& info);
  void Close(const Napi::CallbackInfo& info);
  void Stop();

  std::shared_ptr<qemu::DeviceGate> gate_;
  Napi::ThreadSafeFunction notify_;
};

}  // namespace dwcp
