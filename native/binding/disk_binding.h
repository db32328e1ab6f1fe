#pragma once
#include <napi.h>

#include <memory>

#include "disk/disk_contents.h"

namespace dwcp {

void RegisterDisk(Napi::Env env, Napi::Object exports);
// Behind its JavaScript handle; null once that was closed.
std::shared_ptr<disk::DiskContents> DiskContentsFrom(const Napi::Value& value);

}  // namespace dwcp
