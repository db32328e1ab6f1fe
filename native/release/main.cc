// dwcp-release PID THREAD...: lets some threads of a frozen process run, so that its storage client
// can release a lock when another host asks for it. One byte on standard output says that they run.
//
// SIGSTOP stays in force. A tracer may continue single threads of a stopped process, and however
// this program ends, the kernel stops them again. It sends no signal, so it cannot thaw the VM.
// It outlives the agent, and ends when the process is thawed or gone.
#include <fcntl.h>
#include <sys/ptrace.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cerrno>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <string>
#include <vector>

namespace dwcp {
namespace {

// False, with errno set, if a thread cannot be traced.
bool Trace(const std::string& pid, const std::vector<std::string>& threads) {
  const int tasks = open(("/proc/" + pid + "/task").c_str(), O_DIRECTORY | O_CLOEXEC);
  for (const std::string& name : threads) {
    if (faccessat(tasks, name.c_str(), F_OK, 0) != 0) return false;
    const pid_t thread = std::atoi(name.c_str());
    if (ptrace(PTRACE_SEIZE, thread, nullptr, nullptr) != 0) return false;
    // A thread that is already thawed would otherwise never report that.
    ptrace(PTRACE_INTERRUPT, thread, nullptr, nullptr);
  }
  return true;
}

void RunWhileFrozen() {
  int status = 0;
  for (pid_t thread; (thread = waitpid(-1, &status, __WALL)) > 0;) {
    if (!WIFSTOPPED(status)) continue;
    const bool is_job_control = status >> 16 == PTRACE_EVENT_STOP;
    const long signal = WSTOPSIG(status);
    // The kernel reports the signal that stopped the process, or SIGTRAP after SIGCONT.
    if (is_job_control && signal == SIGTRAP) return;
    ptrace(PTRACE_CONT, thread, nullptr, is_job_control ? 0 : signal);
  }
}

}  // namespace
}  // namespace dwcp

int main(int count, char** arguments) {
  if (count < 3) {
    std::fprintf(stderr, "usage: dwcp-release PID THREAD... (the agent runs it)\n");
    return 2;
  }
  if (!dwcp::Trace(arguments[1], {arguments + 2, arguments + count})) {
    std::fprintf(stderr, "ptrace: %s\n", std::strerror(errno));
    return 1;
  }
  std::signal(SIGPIPE, SIG_IGN);  // the agent may be dead
  std::puts("");
  std::fflush(stdout);
  dwcp::RunWhileFrozen();
}
