// Attaches to the process given as its argument and does nothing else. A process can have only one
// tracer, so the kernel then refuses ptrace to all others. One line on stdout says whether it
// attached.
#include <sys/ptrace.h>
#include <sys/wait.h>

#include <cstdio>
#include <cstdlib>

int main(int, char** words) {
  const pid_t pid = std::atoi(words[1]);
  const bool is_traced = ptrace(PTRACE_SEIZE, pid, nullptr, nullptr) == 0;
  std::puts(is_traced ? "traced" : "refused");
  std::fflush(stdout);
  int status = 0;
  while (waitpid(pid, &status, __WALL) == pid && WIFSTOPPED(status)) {
    ptrace(PTRACE_CONT, pid, nullptr, static_cast<long>(WSTOPSIG(status)));
  }
}
