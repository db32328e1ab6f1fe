// dwcp-inject PID: creates a userfaultfd inside process PID and hands it to the agent.
//
// While a call is injected, the process has foreign registers and is being single-stepped. If its
// tracer died then, the process would die too. So the tracer is this program and not the agent: it
// runs in a session of its own and in the cgroup of that process, with all signals blocked, and it
// finishes even if the agent is gone.
#include <fcntl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <system_error>

#include "engine/send_descriptor.h"
#include "inject/injected_calls.h"
#include "inject/reply.h"
#include "inject/target_cgroup.h"

namespace dwcp {
namespace {

// UFFD_USER_MODE_ONLY, which needs no privileges. Writes by the kernel are still tracked.
constexpr int kUserModeOnly = 1;
// The system call numbers of pidfd_open (Linux 5.3) and pidfd_getfd (5.6), which old headers lack.
constexpr long kPidfdOpen = 434;
constexpr long kPidfdGetfd = 438;

[[noreturn]] void Refused(int error, const char* step) {
  throw std::system_error(error, std::generic_category(), step);
}

int TakeUserfaultfd(pid_t pid) {
  const long process = syscall(kPidfdOpen, pid, 0);
  if (process < 0) Refused(errno, "pidfd_open");
  InjectedCalls calls(pid);
  const long theirs =
      calls.Call(SYS_userfaultfd, static_cast<uint64_t>(O_CLOEXEC | O_NONBLOCK | kUserModeOnly));
  if (theirs < 0) Refused(static_cast<int>(-theirs), "userfaultfd");
  const auto ours = static_cast<int>(syscall(kPidfdGetfd, process, theirs, 0));
  const int error = errno;
  // Close the userfaultfd in the traced process. If it stayed open there, the memory would stay
  // registered with it, and no later migration could track writes.
  calls.Call(SYS_close, static_cast<uint64_t>(theirs));
  if (ours < 0) Refused(error, "pidfd_getfd");
  return ours;
}

// `fd` is -1 after a failure.
bool Send(InjectReply reply, int fd) {
  return SendWithDescriptor(kInjectReplyFd, {&reply, sizeof reply}, fd, 0) >= 0;
}

}  // namespace
}  // namespace dwcp

int main(int count, char** arguments) {
  const pid_t pid = count == 2 ? std::atoi(arguments[1]) : 0;
  if (pid <= 0) {
    std::fprintf(stderr, "usage: dwcp-inject PID (the agent runs this program by itself)\n");
    return 2;
  }
  const pid_t tracer = dwcp::ForkIntoCgroupOf(pid);
  int status = 0;
  if (tracer > 0 && waitpid(tracer, &status, 0) > 0 && WIFEXITED(status))
    return WEXITSTATUS(status);
  // This is the child, or a parent whose child could not run.
  dwcp::InjectReply reply{};
  int fd = -1;
  try {
    fd = dwcp::TakeUserfaultfd(pid);
  } catch (const std::system_error& error) {
    reply.error = error.code().value();
    // Cut the errno description off the end of what(), because the agent appends it itself.
    const char* colon = std::strrchr(error.what(), ':');
    const auto length = colon == nullptr ? std::strlen(error.what()) : colon - error.what();
    std::snprintf(reply.step, sizeof reply.step, "%.*s", static_cast<int>(length), error.what());
  }
  return dwcp::Send(reply, fd) ? 0 : 1;
}
