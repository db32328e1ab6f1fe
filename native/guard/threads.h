// Tells whether a process that is frozen or killed is still in a system call that writes.
#pragma once
#include "guard/vm.h"

namespace dwcp {

// A thread that waits for other storage does not count, nor one that only frees memory.
bool MayStillWrite(const ProcessId& id, const Output& output);

}  // namespace dwcp
