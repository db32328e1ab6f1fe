#pragma once
#include <napi.h>

namespace dwcp {

void RegisterFiles(Napi::Env env, Napi::Object exports);

}  // namespace dwcp
