// The engine's class and events, and its calls for streams and links. Together with the other files
// of calls in this directory, it mirrors src/native/engine.ts.
#include "binding/engine/engine_wrap.h"

#include <errno.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include <algorithm>
#include <cstring>

#include "binding/codec_policy.h"
#include "binding/engine/arguments.h"
#include "engine/transfer/byte_transfer.h"

namespace dwcp {
namespace {

Napi::Value Bytes(Napi::Env env, const std::vector<uint8_t>& bytes) {
  return Napi::Buffer<uint8_t>::Copy(env, bytes.data(), bytes.size());
}

void Deliver(Napi::Env env, Napi::Function listener, Engine* engine) {
  const std::vector<Event> events = engine->TakeEvents();
  Napi::Array batch = Napi::Array::New(env, events.size());
  for (uint32_t i = 0; i < events.size(); i++) {
    const Event& event = events[i];
    Napi::Object object = Napi::Object::New(env);
    object.Set("type", event.type);
    object.Set("id", event.id);
    object.Set("code", event.code);
    object.Set("message", event.message);
    object.Set("errno", ErrnoName(env, event.error_number));
    object.Set("bytes", Bytes(env, event.bytes));
    object.Set("challenge", Bytes(env, event.challenge));
    batch.Set(i, object);
  }
  if (events.empty()) return;
  listener.Call({batch});
  // A "return" event carries bytes that a local socket sends back to the peer. JavaScript has just
  // consumed these events, so allow each receiver to read that many more bytes from its socket.
  for (const Event& event : events) {
    if (std::strcmp(event.type, "return") != 0) continue;
    Engine::Guard guard(engine);
    auto* receiver = dynamic_cast<ByteReceiver*>(engine->receiver(event.id));
    if (receiver != nullptr) receiver->ReturnTaken(event.bytes.size());
  }
}

}  // namespace

Napi::Function EngineWrap::Define(Napi::Env env) {
  return DefineClass(env, "Engine",
                     {InstanceMethod<&EngineWrap::Listen>("listen"),
                      InstanceMethod<&EngineWrap::Dial>("dial"),
                      InstanceMethod<&EngineWrap::SendJoin>("sendJoin"),
                      InstanceMethod<&EngineWrap::Attach>("attach"),
                      InstanceMethod<&EngineWrap::StreamInfo>("streamInfo"),
                      InstanceMethod<&EngineWrap::SetCongestion>("setCongestion"),
                      InstanceMethod<&EngineWrap::CloseStream>("closeStream"),
                      InstanceMethod<&EngineWrap::OpenLink>("openLink"),
                      InstanceMethod<&EngineWrap::SetKeys>("setKeys"),
                      InstanceMethod<&EngineWrap::SetRdma>("setRdma"),
                      InstanceMethod<&EngineWrap::SetMaxBandwidth>("setMaxBandwidth"),
                      InstanceMethod<&EngineWrap::Expedite>("expedite"),
                      InstanceMethod<&EngineWrap::SetCodecPolicy>("setCodecPolicy"),
                      InstanceMethod<&EngineWrap::ShareContent>("shareContent"),
                      InstanceMethod<&EngineWrap::SharePages>("sharePages"),
                      InstanceMethod<&EngineWrap::LendPages>("lendPages"),
                      InstanceMethod<&EngineWrap::ShareDisk>("shareDisk"),
                      InstanceMethod<&EngineWrap::ShareStorage>("shareStorage"),
                      InstanceMethod<&EngineWrap::TuneLink>("tuneLink"),
                      InstanceMethod<&EngineWrap::LinkTuning>("linkTuning"),
                      InstanceMethod<&EngineWrap::PathFacts>("pathFacts"),
                      InstanceMethod<&EngineWrap::LinkCounters>("linkCounters"),
                      InstanceMethod<&EngineWrap::LinkLanes>("linkLanes"),
                      InstanceMethod<&EngineWrap::CloseLink>("closeLink"),
                      InstanceMethod<&EngineWrap::SendPages>("sendPages"),
                      InstanceMethod<&EngineWrap::ReceivePages>("receivePages"),
                      InstanceMethod<&EngineWrap::RevokePages>("revokePages"),
                      InstanceMethod<&EngineWrap::SendBytes>("sendBytes"),
                      InstanceMethod<&EngineWrap::ReceiveBytes>("receiveBytes"),
                      InstanceMethod<&EngineWrap::WriteReturn>("writeReturn"),
                      InstanceMethod<&EngineWrap::OpenPipe>("openPipe"),
                      InstanceMethod<&EngineWrap::WritePipe>("writePipe"),
                      InstanceMethod<&EngineWrap::ReadPipe>("readPipe"),
                      InstanceMethod<&EngineWrap::OpenProbe>("openProbe"),
                      InstanceMethod<&EngineWrap::ProbeProgress>("probeProgress"),
                      InstanceMethod<&EngineWrap::SendBatch>("sendBatch"),
                      InstanceMethod<&EngineWrap::ForgetSent>("forgetSent"),
                      InstanceMethod<&EngineWrap::SendCounters>("sendCounters"),
                      InstanceMethod<&EngineWrap::ReceiveCounters>("receiveCounters"),
                      InstanceMethod<&EngineWrap::HasWrittenUpTo>("isWritten"),
                      InstanceMethod<&EngineWrap::DigestTable>("digestTable"),
                      InstanceMethod<&EngineWrap::TakeReceivedPages>("takeWrittenChunks"),
                      InstanceMethod<&EngineWrap::CloseTransfer>("closeTransfer"),
                      InstanceMethod<&EngineWrap::LockHeldMs>("lockHeldMs"),
                      InstanceMethod<&EngineWrap::Close>("close")});
}

EngineWrap::EngineWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
  notify_ =
      Napi::ThreadSafeFunction::New(info.Env(), info[0].As<Napi::Function>(), "dwcp engine", 0, 1);
  // Queued callbacks hold a weak pointer, because one may run after the engine is destroyed.
  auto slot = std::make_shared<std::weak_ptr<Engine>>();
  const auto notify = [notify = notify_, slot]() {
    notify.NonBlockingCall([slot](Napi::Env env, Napi::Function listener) {
      if (std::shared_ptr<Engine> engine = slot->lock()) Deliver(env, listener, engine.get());
    });
  };
  engine_ = std::make_shared<Engine>(notify, info[1].As<Napi::Number>().Uint32Value(),
                                     info[2].As<Napi::Number>().Uint32Value());
  *slot = engine_;
  info.Env().AddCleanupHook([engine = std::weak_ptr<Engine>(engine_)]() {
    if (std::shared_ptr<Engine> running = engine.lock()) running->Stop();
  });
}

EngineWrap::~EngineWrap() { Stop(); }

void EngineWrap::Stop() {
  if (closed_) return;
  closed_ = true;
  engine_->Stop();
  notify_.Release();
}

void EngineWrap::Close(const Napi::CallbackInfo&) { Stop(); }

Napi::Value EngineWrap::Listen(const Napi::CallbackInfo& info) {
  Engine::Guard guard(engine_.get());
  return HandleOrErrno(info.Env(),
                       engine_->Listen(info[0].As<Napi::String>().Utf8Value(), Int(info, 1)));
}

Napi::Value EngineWrap::Dial(const Napi::CallbackInfo& info) {
  const std::string host = info[0].As<Napi::String>().Utf8Value();
  const std::string local = info[2].As<Napi::String>().Utf8Value();
  const std::string congestion = info[3].As<Napi::String>().Utf8Value();
  Engine::Guard guard(engine_.get());
  return HandleOrErrno(info.Env(),
                       engine_->Dial(host, Int(info, 1), local, congestion, ToUint64(info, 4)));
}

void EngineWrap::SendJoin(const Napi::CallbackInfo& info) {
  const auto message = info[1].As<Napi::Uint8Array>();
  Engine::Guard guard(engine_.get());
  Stream* stream = engine_->stream(Int(info, 0));
  if (stream != nullptr) stream->SendJoin(message.Data(), message.ByteLength());
}

void EngineWrap::Attach(const Napi::CallbackInfo& info) {
  Engine::Guard guard(engine_.get());
  Stream* stream = engine_->stream(Int(info, 0));
  Link* link = engine_->link(Int(info, 1));
  if (stream != nullptr && link != nullptr) stream->Attach(link);
}

void EngineWrap::SetCongestion(const Napi::CallbackInfo& info) {
  Engine::Guard guard(engine_.get());
  const Stream* stream = engine_->stream(Int(info, 0));
  if (stream == nullptr || stream->fd() < 0) return;
  const std::string name = info[1].As<Napi::String>();
  setsockopt(stream->fd(), IPPROTO_TCP, TCP_CONGESTION, name.data(),
             static_cast<socklen_t>(name.size()));
}

void EngineWrap::CloseStream(const Napi::CallbackInfo& info) {
  Engine::Guard guard(engine_.get());
  Stream* stream = engine_->stream(Int(info, 0));
  if (stream != nullptr) stream->Close("", "");
}

Napi::Value EngineWrap::OpenLink(const Napi::CallbackInfo& info) {
  Engine::Guard guard(engine_.get());
  const uint64_t window_bytes = ToUint64(info, 0);
  const uint32_t chunk_bytes = info[1].As<Napi::Number>().Uint32Value();
  Link* link = engine_->OpenLink(window_bytes, chunk_bytes);
  return Napi::Number::New(info.Env(), link->id());
}

// setKeys(link, keyBytes, sendSecret, receiveSecret, bytesPerKey). With keyBytes 0, frames are
// unencrypted and carry a CRC. Returns false if that would turn encryption on or off while
// transfers are open.
Napi::Value EngineWrap::SetKeys(const Napi::CallbackInfo& info) {
  const size_t key_bytes = info[1].As<Napi::Number>().Uint32Value();
  std::shared_ptr<LinkKeys> keys;
  if (key_bytes > 0) {
    KeyUsageLimits limits;
    if (const uint64_t bytes = ToUint64(info, 4)) limits.bytes_per_key = bytes;
    keys = std::make_shared<LinkKeys>(info[2].As<Napi::Uint8Array>().Data(),
                                      info[3].As<Napi::Uint8Array>().Data(), key_bytes, limits);
  }
  Engine::Guard guard(engine_.get());
  Link* link = engine_->link(Int(info, 0));
  return Napi::Boolean::New(info.Env(), link == nullptr || link->SetKeys(std::move(keys)));
}

// setRdma(link, mode, why, zeroCopy). `mode` is off, prefer or require. `why` is the reason if RDMA
// was requested but is off. `zeroCopy` allows RDMA writes straight into guest memory.
void EngineWrap::SetRdma(const Napi::CallbackInfo& info) {
  const std::string mode_name = info[1].As<Napi::String>();
  Engine::Guard guard(engine_.get());
  if (Link* link = engine_->link(Int(info, 0))) {
    const RdmaMode rdma_mode = mode_name == "require"  ? RdmaMode::kRequire
                               : mode_name == "prefer" ? RdmaMode::kPrefer
                                                       : RdmaMode::kOff;
    link->SetRdma(rdma_mode, info[2].As<Napi::String>(), info[3].As<Napi::Boolean>());
  }
}

void EngineWrap::SetMaxBandwidth(const Napi::CallbackInfo& info) {
  Engine::Guard guard(engine_.get());
  if (Link* link = engine_->link(Int(info, 0))) link->SetMaxBandwidth(ToUint64(info, 1));
}

void EngineWrap::Expedite(const Napi::CallbackInfo& info) {
  Engine::Guard guard(engine_.get());
  if (Link* link = engine_->link(Int(info, 0)))
    link->Expedite(ToUint64(info, 1), ToUint64(info, 2));
}

void EngineWrap::SetCodecPolicy(const Napi::CallbackInfo& info) {
  CodecPolicy policy = PolicyFrom(info, 1);
  policy.wire_bytes_per_sec = ToUint64(info, 4);
  policy.lz4_bytes_per_sec = ToUint64(info, 5);
  Engine::Guard guard(engine_.get());
  if (Link* link = engine_->link(Int(info, 0))) link->SetCodecPolicy(policy);
}

Napi::Value EngineWrap::TuneLink(const Napi::CallbackInfo& info) {
  Tuning tuning;
  tuning.congestion = info[1].As<Napi::String>();
  tuning.chunk_bytes = info[2].As<Napi::Number>().Uint32Value();
  tuning.unread_timeout_ms = info[3].As<Napi::Number>().Uint32Value();
  Engine::Guard guard(engine_.get());
  Link* link = engine_->link(Int(info, 0));
  return ErrnoName(info.Env(), link == nullptr ? EBADF : -link->Tune(tuning));
}

void EngineWrap::CloseLink(const Napi::CallbackInfo& info) {
  Engine::Guard guard(engine_.get());
  engine_->CloseLink(Int(info, 0));
}

}  // namespace dwcp
