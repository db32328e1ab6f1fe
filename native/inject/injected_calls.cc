#include "inject/injected_calls.h"

#include <sys/ptrace.h>
#include <sys/wait.h>
#include <time.h>

#include <cerrno>
#include <chrono>
#include <system_error>

#include "memory/tracking/process_hold.h"

namespace dwcp {
namespace {

constexpr auto kStopsWithin = std::chrono::seconds(2);
constexpr timespec kPollInterval{0, 20'000};
constexpr timespec kRetryInterval{0, 500'000};
constexpr int kTriesMax = 200;
constexpr uint64_t kAllButTrap = ~(uint64_t{1} << (SIGTRAP - 1));
// The two bytes of the `syscall` instruction, read as a little-endian word.
constexpr long kSystemCall = 0x050f;
constexpr uint64_t kSystemCallBytes = 2;
// PTRACE_EVENT_STOP. The headers of glibc and of the kernel cannot be included together.
constexpr int kEventStop = 128;

[[noreturn]] void Refused(int error, const char* step) {
  throw std::system_error(error, std::generic_category(), step);
}

// Waits with a timeout, which is safe only while the thread's registers are still unchanged.
int AwaitFirstStop(pid_t pid) {
  const auto deadline = std::chrono::steady_clock::now() + kStopsWithin;
  for (;;) {
    int status = 0;
    const pid_t waited_pid = waitpid(pid, &status, __WALL | WNOHANG);
    if (waited_pid == pid && WIFSTOPPED(status)) return status;
    if (waited_pid != 0) Refused(ESRCH, "stopping the process with ptrace");
    if (std::chrono::steady_clock::now() > deadline)
      Refused(ETIMEDOUT, "stopping the process with ptrace");
    nanosleep(&kPollInterval, nullptr);
  }
}

// Waits without a timeout, because registers can be restored only in a stopped thread.
int AwaitStop(pid_t pid) {
  int status = 0;
  while (waitpid(pid, &status, __WALL) < 0) {
    if (errno != EINTR) Refused(errno, "stopping the process with ptrace");
  }
  if (!WIFSTOPPED(status)) Refused(ESRCH, "stopping the process with ptrace");
  return status;
}

}  // namespace

#if defined(__x86_64__)

InjectedCalls::InjectedCalls(pid_t pid) : pid_(pid) {
  for (int tries = 0; tries < kTriesMax; tries++) {
    // Tracing changes a stopped process's state from T to t, which would fail the agent's check
    // that a VM is frozen for switchover.
    if (IsStopped(pid)) Refused(EBUSY, "the process is frozen");
    if (ptrace(PTRACE_SEIZE, pid, nullptr, nullptr) != 0) Refused(errno, "PTRACE_SEIZE");
    bool is_held = false;
    try {
      is_held = Hold();
    } catch (...) {
      Detach(0);
      throw;
    }
    if (is_held) return;
    nanosleep(&kRetryInterval, nullptr);
  }
  Refused(EAGAIN, "the process's main thread was never found in a system call");
}

// Detaches and returns false unless the thread stopped right after a `syscall` instruction.
bool InjectedCalls::Hold() {
  ptrace(PTRACE_INTERRUPT, pid_, nullptr, nullptr);
  const int status = AwaitFirstStop(pid_);
  // A thread that stopped for a signal is released with that signal.
  const bool is_signal = status >> 16 != kEventStop;
  if (is_signal || WSTOPSIG(status) != SIGTRAP ||
      ptrace(PTRACE_GETREGS, pid_, nullptr, &registers_) != 0) {
    Detach(is_signal ? WSTOPSIG(status) : 0);
    return false;
  }
  errno = 0;
  const long before =
      ptrace(PTRACE_PEEKTEXT, pid_, registers_.rip - kSystemCallBytes, nullptr) & 0xffff;
  if (errno != 0 || before != kSystemCall ||
      ptrace(PTRACE_GETSIGMASK, pid_, sizeof signal_mask_, &signal_mask_) != 0) {
    Detach(0);
    return false;
  }
  uint64_t mask = kAllButTrap;
  ptrace(PTRACE_SETSIGMASK, pid_, sizeof mask, &mask);
  return true;
}

long InjectedCalls::Call(long number, uint64_t argument) {
  user_regs_struct call = registers_;
  call.rip -= kSystemCallBytes;
  call.rax = static_cast<uint64_t>(number);
  call.rdi = argument;
  // Keeps the kernel from restarting the interrupted call with these registers.
  call.orig_rax = static_cast<uint64_t>(-1);
  if (ptrace(PTRACE_SETREGS, pid_, nullptr, &call) != 0) Refused(errno, "PTRACE_SETREGS");
  for (;;) {
    if (ptrace(PTRACE_SINGLESTEP, pid_, nullptr, nullptr) != 0) {
      Refused(errno, "PTRACE_SINGLESTEP");
    }
    const int status = AwaitStop(pid_);
    if (status >> 16 == 0 && WSTOPSIG(status) == SIGTRAP) break;
    // Only an unblockable signal, such as SIGSTOP, arrives here.
    if (status >> 16 == 0) signal_ = WSTOPSIG(status);
  }
  if (ptrace(PTRACE_GETREGS, pid_, nullptr, &call) != 0) Refused(errno, "PTRACE_GETREGS");
  return static_cast<long>(call.rax);
}

InjectedCalls::~InjectedCalls() {
  ptrace(PTRACE_SETREGS, pid_, nullptr, &registers_);
  ptrace(PTRACE_SETSIGMASK, pid_, sizeof signal_mask_, &signal_mask_);
  Detach(signal_);
}

#else

InjectedCalls::InjectedCalls(pid_t pid) : pid_(pid) {
  Refused(ENOTSUP, "system call injection requires x86-64");
}
bool InjectedCalls::Hold() { return false; }
long InjectedCalls::Call(long, uint64_t) { return -ENOTSUP; }
InjectedCalls::~InjectedCalls() = default;

#endif

void InjectedCalls::Detach(int signal) {
  ptrace(PTRACE_DETACH, pid_, nullptr, static_cast<long>(signal));
}

}  // namespace dwcp
