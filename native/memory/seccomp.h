// A seccomp filter, such as systemd's SystemCallFilter, may kill a process for an unusual call.
#pragma once
#include <errno.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <system_error>

namespace dwcp {

// Lets a child make the `calls` first, if there is a filter. Throws std::system_error.
inline bool SurvivesCalls(void (*calls)()) {
  if (prctl(PR_GET_SECCOMP) == 0) return true;
  const pid_t child = fork();
  if (child < 0) throw std::system_error(errno, std::generic_category(), "fork");
  if (child == 0) {
    prctl(PR_SET_DUMPABLE, 0);
    calls();
    _exit(0);
  }
  int status = 0;
  while (waitpid(child, &status, 0) < 0) {
    if (errno != EINTR) throw std::system_error(errno, std::generic_category(), "waitpid");
  }
  return WIFEXITED(status);
}

}  // namespace dwcp
