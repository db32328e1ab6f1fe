// Exports the parser of QEMU's migration stream (for tests) and the relays at both ends.
#pragma once
#include <napi.h>

namespace dwcp {

void RegisterQemu(Napi::Env env, Napi::Object exports);

}  // namespace dwcp
