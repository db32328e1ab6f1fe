// Measures the CPU cost of finding out which pages a peer already has, for `dwcp bench encoding`.
#pragma once
#include <napi.h>

namespace dwcp {

Napi::Value FingerprintSample(const Napi::CallbackInfo& info);

}  // namespace dwcp
