// Exposes the codecs to benchmarks and tests, without sockets or worker threads.
#pragma once
#include <napi.h>

namespace dwcp {

void RegisterCodec(Napi::Env env, Napi::Object exports);

}  // namespace dwcp
