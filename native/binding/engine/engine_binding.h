// The bulk engine's exports in the addon.
#pragma once
#include <napi.h>

namespace dwcp {

void RegisterEngine(Napi::Env env, Napi::Object exports);
void RegisterCrypto(Napi::Env env, Napi::Object exports);
void RegisterCore(Napi::Object exports);

}  // namespace dwcp
