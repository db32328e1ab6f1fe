// Socket calls that Node lacks, for connections that another process uses.
#pragma once
#include <napi.h>

namespace dwcp {

void RegisterSockets(Napi::Env env, Napi::Object exports);

}  // namespace dwcp
