// A userfaultfd for the memory of another process, fetched by the program dwcp-inject.
#pragma once
#include <sys/types.h>

namespace dwcp {

// The caller owns the result, and no copy stays in the process. The caller may be killed at any
// moment without harm to the process. Throws std::system_error with the step that failed: EPERM if
// this user may not trace the process, EBUSY if the process is frozen.
int FetchUserfaultfd(pid_t pid);

}  // namespace dwcp
