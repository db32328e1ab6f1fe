// Freezes a process with the freezer of cgroup v2. No signal but SIGKILL gets through to it, and it
// stays frozen if the guard dies. A thread that is in a system call finishes that call first.
#pragma once
#include <vector>

#include "guard/vm.h"

namespace dwcp {

// Sets each writer's cgroup, unless it has exited. Throws if it cannot freeze one.
void Freeze(std::vector<Writer>& writers);

// Whether nobody has thawed its cgroup, or moved it out. True once it has exited.
bool IsStillFrozen(const Writer& writer);

// Also tidies up after a writer that has exited.
void Thaw(Writer& writer);

}  // namespace dwcp
