#pragma once
#include <napi.h>

#include <memory>

#include "disk/disk_contents.h"

namespace dwcp {

void RegisterDisk(Napi::Env env, Napi::Object exports);
disk::DiskSecret DiskSecretFrom(const Napi::Value& value);
// Unwraps a JavaScript DiskContents object. Returns null if it was closed.
std::shared_ptr<disk::DiskContents> DiskContentsFrom(const Napi::Value& value);

}  // namespace dwcp
