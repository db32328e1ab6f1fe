#pragma once
#include <napi.h>

namespace dwcp {

void RegisterStorageCalls(Napi::Env env, Napi::Object exports);

}  // namespace dwcp
