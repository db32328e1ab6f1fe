#pragma once
#include <napi.h>

#include "engine/content_exchange.h"

namespace dwcp {

void RegisterStorage(Napi::Env env, Napi::Object exports);
// Lets a transfer use a JavaScript SharedDisks object. Requires the engine's lock.
void ShareStorage(ContentExchange* exchange, const TransferName& name, const Napi::Value& disks);

}  // namespace dwcp
