#pragma once
#include <napi.h>

namespace dwcp {

void RegisterRelay(Napi::Env env, Napi::Object exports);

}  // namespace dwcp
