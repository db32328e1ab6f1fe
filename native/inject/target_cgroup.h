// Moves dwcp-inject out of the agent's cgroup, which a service manager may kill at any time.
#pragma once
#include <sys/types.h>

namespace dwcp {

// Like fork(), but the child begins in the cgroup of `target`. Returns -1 without cgroup v2 or the
// permission. Writing to cgroup.procs instead would keep the agent waiting for many milliseconds.
pid_t ForkIntoCgroupOf(pid_t target);

}  // namespace dwcp
