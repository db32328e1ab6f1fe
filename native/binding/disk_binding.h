#pragma once
#include <napi.h>

#include "disk/disk_contents.h"
#include "engine/content_exchange.h"

namespace dwcp {

void RegisterDisk(Napi::Env env, Napi::Object exports);
disk::DiskSecret DiskSecretFrom(const Napi::Value& value);
// Lets a transfer use a JavaScript DiskContents object. Requires the engine's lock.
void ShareDisk(ContentExchange* exchange, const TransferName& name, const Napi::Value& contents);

}  // namespace dwcp
