// Obtains a userfaultfd for the memory of another process, using the helper program dwcp-inject.
#pragma once
#include <sys/types.h>

namespace dwcp {

// Returns a userfaultfd for the memory of process `pid`, which keeps no copy of it. The caller owns
// the descriptor, and may be killed at any moment without harm to that process. Throws
// std::system_error with the step that failed: EPERM if this user may not trace the process, EBUSY
// if the process is frozen.
int FetchUserfaultfd(pid_t pid);

}  // namespace dwcp
