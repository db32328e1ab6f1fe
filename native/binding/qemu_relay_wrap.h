// The JavaScript wrappers of the relays at the two ends of a QEMU migration. JavaScript sees page
// numbers, never page contents.
#pragma once
#include <napi.h>

#include "binding/running_relay.h"
#include "qemu/device_gate.h"
#include "qemu/source.h"
#include "qemu/target.h"

namespace dwcp {

// The JavaScript class QemuSource(onEvents, listenPath, nonPageStreamPath, splitBlocks, rescan).
class QemuSourceWrap : public Napi::ObjectWrap<QemuSourceWrap> {
 public:
  static Napi::Function Define(Napi::Env env);
  explicit QemuSourceWrap(const Napi::CallbackInfo& info);

 private:
  Napi::Value Pages(const Napi::CallbackInfo& info);
  Napi::Value ChannelBytes(const Napi::CallbackInfo& info);
  void Drain(const Napi::CallbackInfo& info);
  void ReadToEnd(const Napi::CallbackInfo& info);
  void DeferHotPages(const Napi::CallbackInfo& info);
  void Close(const Napi::CallbackInfo& info);

  RunningRelay<qemu::Source> source_;
};

// The JavaScript class QemuTarget(onEvents, listenPath, qemuPath, pid, ramPages, digestKey).
class QemuTargetWrap : public Napi::ObjectWrap<QemuTargetWrap> {
 public:
  static Napi::Function Define(Napi::Env env);
  explicit QemuTargetWrap(const Napi::CallbackInfo& info);

 private:
  Napi::Value Ram(const Napi::CallbackInfo& info);
  void RemoveIntact(const Napi::CallbackInfo& info);
  Napi::Value LastSequence(const Napi::CallbackInfo& info);
  void Finish(const Napi::CallbackInfo& info);
  Napi::Value Fed(const Napi::CallbackInfo& info);
  Napi::Value Replace(const Napi::CallbackInfo& info);
  void Close(const Napi::CallbackInfo& info);

  RunningRelay<qemu::Target> target_;
};

// The JavaScript class DeviceGate(onEvents, listenPath, onwardPath, rescan).
class DeviceGateWrap : public Napi::ObjectWrap<DeviceGateWrap> {
 public:
  static Napi::Function Define(Napi::Env env);
  explicit DeviceGateWrap(const Napi::CallbackInfo& info);

 private:
  void Open(const Napi::CallbackInfo& info);
  void Close(const Napi::CallbackInfo& info);

  RunningRelay<qemu::DeviceGate> gate_;
};

}  // namespace dwcp
