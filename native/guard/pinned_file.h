// Reaches the very file that a VM wrote, whatever has become of its name. These calls may wait for
// its storage.
#pragma once
#include <memory>

#include "guard/system.h"
#include "guard/vm.h"

namespace dwcp {

// A descriptor with O_PATH. It opens no device, and keeps none of the writer's locks alive.
using Pin = std::unique_ptr<Descriptor>;

// Null once the process has closed that descriptor.
Pin PinByDescriptor(const ProcessId& id, const Output& output);

// Null unless `path` leads to that file.
Pin PinByName(const std::string& path, const File& file);

// Any mount of the file's file system. Null if the guard sees none.
Pin PinFileSystem(const File& file);

std::string PathOf(const Descriptor& pin);
Descriptor Reopen(const Descriptor& pin, int flags);

}  // namespace dwcp
