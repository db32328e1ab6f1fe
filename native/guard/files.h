// Finds the files that a process writes, without waiting for their storage.
#pragma once
#include "guard/vm.h"

namespace dwcp {

// Replaces the writer's outputs with its files. One that has exited keeps those last seen.
void UpdateFiles(Writer& writer);

// Whether the file stands for swtpm's whole state directory.
bool IsSwtpmLock(const File& file);

}  // namespace dwcp
