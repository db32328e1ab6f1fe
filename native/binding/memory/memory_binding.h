// The memory component's exports in the addon.
#pragma once
#include <napi.h>

namespace dwcp {

void RegisterMemory(Napi::Env env, Napi::Object exports);

}  // namespace dwcp
