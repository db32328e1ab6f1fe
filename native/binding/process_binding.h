// Questions about other processes that are too slow to answer from the text files in /proc.
#pragma once
#include <napi.h>

namespace dwcp {

void RegisterProcesses(Napi::Env env, Napi::Object exports);

}  // namespace dwcp
