// The JavaScript wrappers of the relays at the two ends of a QEMU migration. JavaScript sees page
// numbers, never page contents.
#pragma once
#include <napi.h>

#include <memory>

#include "qemu/device_gate.h"
#include "qemu/source.h"
#include "qemu/target.h"

namespace dwcp {

// The JavaScript class QemuSource(onEvents, listenPath, controlPath, blockBytesMin, firstBlocks,
// stagingBytes).
class QemuSourceWrap : public Napi::ObjectWrap<QemuSourceWrap> {
 public:
  static Napi::Function Define(Napi::Env env);
  explicit QemuSourceWrap(const Napi::CallbackInfo& info);
  ~QemuSourceWrap() override;

 private:
  Napi::Value Pages(const Napi::CallbackInfo& info);
  void SetReading(const Napi::CallbackInfo& info);
  void AwaitCarried(const Napi::CallbackInfo& info);
  void Close(const Napi::CallbackInfo& info);
  void Stop();

  std::shared_ptr<qemu::Source> source_;
  Napi::ThreadSafeFunction notify_;
  bool closed_ = false;
};

// The JavaScript class QemuTarget(onEvents, listenPath, qemuPath, pid, ramPages, digestKey).
class QemuTargetWrap : public Napi::ObjectWrap<QemuTargetWrap> {
 public:
  static Napi::Function Define(Napi::Env env);
  explicit QemuTargetWrap(const Napi::CallbackInfo& info);
  ~QemuTargetWrap() override;

 private:
  Napi::Value Ram(const Napi::CallbackInfo& info);
  Napi::Value LastSequence(const Napi::CallbackInfo& info);
  void Finish(const Napi::CallbackInfo& info);
  Napi::Value Fed(const Napi::CallbackInfo& info);
  Napi::Value Replace(const Napi::CallbackInfo& info);
  void TakeConnection(const Napi::CallbackInfo& info);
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
