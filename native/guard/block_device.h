// What the kernel shows of the requests to a block device.
#pragma once
#include "guard/system.h"
#include "guard/vm.h"

namespace dwcp {

// As /sys/dev/block/8:16.
std::string SysfsDirectory(uint64_t device);

// Whether a cgroup limits the process's writes to the device. Those wait where nothing counts them.
bool IsThrottled(const ProcessId& id, uint64_t device);

// Reads past the cache, and so waits while the device does not answer.
void ReadDirectly(const Descriptor& pin);

// Whether the device answers, and has no request over a quarter of a second. A request that waits
// for its turn or for another path would have started by then.
bool StaysIdle(const Descriptor& pin, uint64_t device);

}  // namespace dwcp
