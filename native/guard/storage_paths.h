// Finds every network path by which the kernel writes to some storage: NFS and iSCSI, over TCP.
// It reads only /proc and /sys. Each function throws with the reason if there may be another path.
#pragma once
#include "guard/vm.h"

namespace dwcp {

// `file_system` is the device number of a mount.
Endpoints PathsToFileSystem(uint64_t file_system);

// Follows partitions, the device mapper and software RAID down to the disks.
Endpoints PathsToDevice(uint64_t device);

// Those of the file system at `path`. Empty where they are unknown.
Endpoints KnownPathsTo(const std::string& path);

}  // namespace dwcp
