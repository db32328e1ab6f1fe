// The JavaScript wrapper of an Engine. Calls take plain data and integer handles, and events are
// delivered in batches.
#pragma once
#include <napi.h>

#include <memory>

#include "engine/engine.h"

namespace dwcp {

class EngineWrap : public Napi::ObjectWrap<EngineWrap> {
 public:
  static Napi::Function Define(Napi::Env env);
  // new Engine(onEvents: (events) => void, ioThreads: number, encodeThreads: number)
  explicit EngineWrap(const Napi::CallbackInfo& info);
  ~EngineWrap() override;

 private:
  Napi::Value Listen(const Napi::CallbackInfo& info);
  Napi::Value Dial(const Napi::CallbackInfo& info);
  void SendJoin(const Napi::CallbackInfo& info);
  void Attach(const Napi::CallbackInfo& info);
  Napi::Value StreamInfo(const Napi::CallbackInfo& info);
  void SetCongestion(const Napi::CallbackInfo& info);
  void CloseStream(const Napi::CallbackInfo& info);
  Napi::Value OpenLink(const Napi::CallbackInfo& info);
  Napi::Value SetKeys(const Napi::CallbackInfo& info);
  void SetRdma(const Napi::CallbackInfo& info);
  void SetMaxBandwidth(const Napi::CallbackInfo& info);
  void Expedite(const Napi::CallbackInfo& info);
  void SetCodecPolicy(const Napi::CallbackInfo& info);
  void ShareContent(const Napi::CallbackInfo& info);
  void ShareDisk(const Napi::CallbackInfo& info);
  void ShareStorage(const Napi::CallbackInfo& info);
  void SharePages(const Napi::CallbackInfo& info);
  void LendPages(const Napi::CallbackInfo& info);
  Napi::Value TuneLink(const Napi::CallbackInfo& info);
  Napi::Value LinkTuning(const Napi::CallbackInfo& info);
  Napi::Value PathFacts(const Napi::CallbackInfo& info);
  Napi::Value LinkCounters(const Napi::CallbackInfo& info);
  Napi::Value LinkLanes(const Napi::CallbackInfo& info);
  void CloseLink(const Napi::CallbackInfo& info);
  Napi::Value SendPages(const Napi::CallbackInfo& info);
  Napi::Value ReceivePages(const Napi::CallbackInfo& info);
  Napi::Value RevokePages(const Napi::CallbackInfo& info);
  Napi::Value SendBytes(const Napi::CallbackInfo& info);
  Napi::Value ReceiveBytes(const Napi::CallbackInfo& info);
  void WriteReturn(const Napi::CallbackInfo& info);
  Napi::Value OpenPipe(const Napi::CallbackInfo& info);
  Napi::Value WritePipe(const Napi::CallbackInfo& info);
  Napi::Value ReadPipe(const Napi::CallbackInfo& info);
  Napi::Value OpenProbe(const Napi::CallbackInfo& info);
  Napi::Value ProbeProgress(const Napi::CallbackInfo& info);
  Napi::Value SendBatch(const Napi::CallbackInfo& info);
  void ForgetSent(const Napi::CallbackInfo& info);
  Napi::Value SendCounters(const Napi::CallbackInfo& info);
  Napi::Value ReceiveCounters(const Napi::CallbackInfo& info);
  Napi::Value HasWrittenUpTo(const Napi::CallbackInfo& info);
  Napi::Value DigestTable(const Napi::CallbackInfo& info);
  Napi::Value TakeReceivedPages(const Napi::CallbackInfo& info);
  void CloseTransfer(const Napi::CallbackInfo& info);
  Napi::Value LockHeldMs(const Napi::CallbackInfo& info);
  void Close(const Napi::CallbackInfo& info);
  void Stop();

  std::shared_ptr<Engine> engine_;
  Napi::ThreadSafeFunction notify_;
  bool closed_ = false;
};

}  // namespace dwcp
