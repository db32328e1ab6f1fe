// Finds the processes that write for a VM.
#pragma once
#include <map>
#include <vector>

#include "guard/vm.h"

namespace dwcp {

// The swtpms of this host, by the pid of the QEMU that each serves.
using Swtpms = std::multimap<int, ProcessId>;
Swtpms FindSwtpms();

// A VM's QEMU and its swtpm, without their outputs. Empty if QEMU is gone.
std::vector<Writer> FindWriters(const ProcessId& qemu, const Swtpms& swtpms);

}  // namespace dwcp
