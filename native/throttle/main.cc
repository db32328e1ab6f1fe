// dwcp-throttle LEASE_MS PID THREAD...: slows a VM by stopping its vCPU threads again and again.
//
// Each byte on standard input is the percentage of time to take away, and is valid for LEASE_MS.
// One byte on standard output says that the threads were stopped for the first time.
//
// The threads are stopped with ptrace and never with a signal, so nothing has to be undone: however
// this program ends, the kernel lets them run. It ends when the agent does, which closes its input.
// Neither can it resume a VM that is frozen for switchover, as SIGCONT would.
#include <fcntl.h>
#include <poll.h>
#include <sched.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <string>
#include <thread>
#include <vector>

namespace dwcp {
namespace {

using Clock = std::chrono::steady_clock;

// One stop and one run. It also bounds how long QEMU waits for a vCPU when it pauses the VM.
constexpr std::chrono::microseconds kPeriod(20'000);
constexpr int kPercentMax = 99;
// A thread stops only when it leaves the kernel. If one never does, SIGALRM ends this program, so
// that the others run again.
constexpr unsigned kStopsWithinSec = 1;

class Vcpus {
 public:
  // The open directory stays bound to this process, even if its PID is reused.
  Vcpus(const std::string& pid, std::vector<std::string> threads)
      : tasks_(open(("/proc/" + pid + "/task").c_str(), O_DIRECTORY | O_CLOEXEC)),
        threads_(std::move(threads)) {}

  // False, with errno set, if no thread could be stopped.
  bool Stop() {
    for (const std::string& name : threads_) {
      // QEMU names the threads, and must not make us stop those of another process.
      if (faccessat(tasks_, name.c_str(), F_OK, 0) != 0) continue;
      const pid_t thread = std::atoi(name.c_str());
      if (ptrace(PTRACE_SEIZE, thread, nullptr, nullptr) != 0) continue;
      ptrace(PTRACE_INTERRUPT, thread, nullptr, nullptr);
      stopped_.push_back({thread, 0});
    }
    for (Stopped& each : stopped_) each.signal = AwaitStop(each.thread);
    return !stopped_.empty();
  }

  // Running threads are not traced, so QEMU's own signals reach them without a detour.
  void Release() {
    for (const auto& [thread, signal] : stopped_) {
      if (ptrace(PTRACE_DETACH, thread, nullptr, signal) == 0) continue;
      waitpid(thread, nullptr, __WALL | WNOHANG);  // it has ended
    }
    stopped_.clear();
  }

 private:
  struct Stopped {
    pid_t thread;
    long signal;
  };

  // Returns the signal that the thread was about to receive, or 0. With WNOWAIT the kernel keeps
  // that signal too, and delivers it if this program is killed.
  static long AwaitStop(pid_t thread) {
    siginfo_t info{};
    waitid(P_PID, static_cast<id_t>(thread), &info, WSTOPPED | WEXITED | WNOWAIT | __WALL);
    const bool is_ptrace_event = info.si_status >> 8 != 0;
    return info.si_code == CLD_TRAPPED && !is_ptrace_event ? info.si_status : 0;
  }

  int tasks_;
  std::vector<std::string> threads_;
  std::vector<Stopped> stopped_;
};

class Lease {
 public:
  explicit Lease(std::chrono::milliseconds duration) : duration_(duration) {}

  // The percentage in force. Waits for a new one if it has expired. 0 once the agent is gone.
  int Percent() {
    for (pollfd input{STDIN_FILENO, POLLIN, 0};;) {
      const bool is_valid = Clock::now() < until_;
      if (poll(&input, 1, is_valid ? 0 : -1) <= 0) return is_valid ? percent_ : 0;
      uint8_t byte = 0;
      if (read(STDIN_FILENO, &byte, 1) != 1) return 0;
      percent_ = std::min<int>(byte, kPercentMax);
      until_ = Clock::now() + duration_;
    }
  }

 private:
  std::chrono::milliseconds duration_;
  Clock::time_point until_{};
  int percent_ = 0;
};

// At 99 % a run lasts 0.2 ms, so waking even a little late would multiply the VM's share. An agent
// that may not use real-time priority gets only the precise timer.
void WakePromptly() {
  const sched_param lowest{1};
  sched_setscheduler(0, SCHED_FIFO, &lowest);
  prctl(PR_SET_TIMERSLACK, 1);
}

int Throttle(Vcpus vcpus, Lease lease) {
  WakePromptly();
  bool has_reported = false;
  while (const int percent = lease.Percent()) {
    const Clock::time_point began = Clock::now();
    alarm(kStopsWithinSec);
    if (!vcpus.Stop()) {
      std::fprintf(stderr, "stopping its vCPU threads with ptrace: %s\n", std::strerror(errno));
      return 1;
    }
    std::this_thread::sleep_until(began + kPeriod * percent / 100);
    vcpus.Release();
    alarm(0);
    if (!has_reported) has_reported = write(STDOUT_FILENO, "\n", 1) == 1;
    // A busy host lengthens the stop. The run grows with it, so the VM never loses more than asked.
    std::this_thread::sleep_for((Clock::now() - began) * (100 - percent) / percent);
  }
  return 0;
}

}  // namespace
}  // namespace dwcp

int main(int count, char** arguments) {
  if (count < 4) {
    std::fprintf(stderr, "usage: dwcp-throttle LEASE_MS PID THREAD... (the agent runs it)\n");
    return 2;
  }
  const dwcp::Lease lease{std::chrono::milliseconds(std::atoi(arguments[1]))};
  return dwcp::Throttle({arguments[2], {arguments + 3, arguments + count}}, lease);
}
