// The engine's calls for probing a link's rate.
#include "binding/engine/arguments.h"
#include "binding/engine/engine_wrap.h"
#include "engine/transfer/wire_probe.h"

namespace dwcp {

// openProbe(link, bytes): returns a transfer, or null if the link cannot be probed now.
Napi::Value EngineWrap::OpenProbe(const Napi::CallbackInfo& info) {
  Engine::Guard guard(engine_.get());
  Link* link = engine_->link(Int(info, 0));
  if (link == nullptr || !link->MayProbe()) return info.Env().Null();
  const int handle = engine_->NextHandle();
  if (!link->AddSender(std::make_unique<WireProbe>(link, handle, ToUint64(info, 1)))) {
    return info.Env().Null();
  }
  link->Kick();
  return Napi::Number::New(info.Env(), handle);
}

// probeProgress(transfer): returns {deliveredBytes, rates}, or null if the link has closed.
Napi::Value EngineWrap::ProbeProgress(const Napi::CallbackInfo& info) {
  Engine::Turn turn(engine_.get());
  auto* probe = dynamic_cast<WireProbe*>(engine_->sender(Int(info, 0)));
  if (probe == nullptr) return info.Env().Null();
  probe->Sample();
  Napi::Array rates = Napi::Array::New(info.Env());
  for (const uint64_t rate : probe->rates()) rates.Set(rates.Length(), static_cast<double>(rate));
  Napi::Object out = Napi::Object::New(info.Env());
  out.Set("deliveredBytes", static_cast<double>(probe->delivered_bytes()));
  out.Set("rates", rates);
  return out;
}

}  // namespace dwcp
