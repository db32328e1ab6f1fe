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
#include <pthread.h>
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
#include <optional>
#include <string>
#include <thread>
#include <vector>

#include "memory/parallel.h"

namespace dwcp {
namespace {

using Clock = std::chrono::steady_clock;

// One stop and one run.
constexpr std::chrono::microseconds kPeriod(20'000);
// Bounds how long QEMU waits for a vCPU when it pauses the VM.
constexpr std::chrono::microseconds kStopMax(50'000);
// Stopping and releasing this many takes about as long as a run at 99 %.
constexpr size_t kVcpusPerTracer = 8;
constexpr int kPercentMax = 99;
// A thread stops only when it leaves the kernel. If one never does, SIGALRM ends this program, so
// that the others run again.
constexpr unsigned kStopsWithinSec = 1;

// The vCPUs that one thread traces.
class Group {
 public:
  // The open directory stays bound to this process, even if its PID is reused.
  explicit Group(const std::string& pid)
      : tasks_(open(("/proc/" + pid + "/task").c_str(), O_DIRECTORY | O_CLOEXEC)) {}

  void Add(std::string thread) { threads_.push_back(std::move(thread)); }

  void Stop() {
    acted_at_.clear();
    for (const std::string& name : threads_) {
      const pid_t thread = std::atoi(name.c_str());
      // QEMU names the threads, and must not make us stop those of another process.
      if (faccessat(tasks_, name.c_str(), F_OK, 0) != 0 ||
          ptrace(PTRACE_SEIZE, thread, nullptr, nullptr) != 0) {
        error_ = errno;
        continue;
      }
      ptrace(PTRACE_INTERRUPT, thread, nullptr, nullptr);
      acted_at_.push_back(Clock::now());
      stopped_.push_back({thread, 0});
    }
    for (Stopped& each : stopped_) each.signal = AwaitStop(each.thread);
  }

  // Running threads are not traced, so QEMU's own signals reach them without a detour.
  void Release() {
    acted_at_.clear();
    for (const auto& [thread, signal] : stopped_) {
      const bool has_ended = ptrace(PTRACE_DETACH, thread, nullptr, signal) != 0;
      if (has_ended) waitpid(thread, nullptr, __WALL | WNOHANG);
      acted_at_.push_back(Clock::now());
    }
    stopped_.clear();
  }

  // When the last Stop or Release reached each thread.
  const std::vector<Clock::time_point>& acted_at() const { return acted_at_; }
  // Why a thread could not be stopped.
  int error() const { return error_; }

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
  std::vector<Clock::time_point> acted_at_;
  int error_ = 0;
};

// Stops and releases all groups at the same time, each on its own thread. Those threads end only
// with the program, so this object is never destroyed.
class Vcpus {
 public:
  Vcpus(const std::string& pid, const std::vector<std::string>& threads) {
    const size_t wanted = (threads.size() + kVcpusPerTracer - 1) / kVcpusPerTracer;
    while (groups_.size() < std::min<size_t>(wanted, UsableCores())) groups_.emplace_back(pid);
    for (size_t i = 0; i < threads.size(); i++) groups_[i % groups_.size()].Add(threads[i]);
    pthread_barrier_init(&barrier_, nullptr, static_cast<unsigned>(groups_.size()));
    for (size_t i = 1; i < groups_.size(); i++) {
      std::thread([this, i] {
        for (;;) TakePart(&groups_[i]);
      }).detach();
    }
  }

  // These return when the average thread was reached, and nothing if none could be.
  std::optional<Clock::time_point> Stop() { return InAllGroups(&Group::Stop); }
  std::optional<Clock::time_point> Release() { return InAllGroups(&Group::Release); }
  int error() const { return groups_.front().error(); }

 private:
  using Step = void (Group::*)();

  std::optional<Clock::time_point> InAllGroups(Step step) {
    const Clock::time_point began = Clock::now();
    step_ = step;
    TakePart(&groups_.front());
    Clock::duration delays{};
    int count = 0;
    for (const Group& group : groups_) {
      for (const Clock::time_point at : group.acted_at()) delays += at - began;
      count += static_cast<int>(group.acted_at().size());
    }
    return count == 0 ? std::nullopt : std::optional(began + delays / count);
  }

  void TakePart(Group* group) {
    pthread_barrier_wait(&barrier_);
    (group->*step_)();
    pthread_barrier_wait(&barrier_);
  }

  std::vector<Group> groups_;
  pthread_barrier_t barrier_;
  Step step_ = nullptr;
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

int Throttle(Vcpus* vcpus, Lease lease) {
  bool has_reported = false;
  // The average thread runs again for this long before a release has ended.
  Clock::duration release_lead{};
  while (const int percent = lease.Percent()) {
    const Clock::time_point began = Clock::now();
    alarm(kStopsWithinSec);
    const std::optional<Clock::time_point> stopped_at = vcpus->Stop();
    if (!stopped_at) {
      const char* why = std::strerror(vcpus->error());
      std::fprintf(stderr, "stopping its vCPU threads with ptrace: %s\n", why);
      return 1;
    }
    const Clock::duration stop_lag = *stopped_at - began;
    // With many vCPUs even the shortest run is too long for a period, so the stop grows instead.
    const Clock::duration needed_stop = (stop_lag + release_lead) * percent / (100 - percent);
    std::this_thread::sleep_until(
        began + std::clamp<Clock::duration>(needed_stop, kPeriod * percent / 100, kStopMax));
    const Clock::time_point released_at = vcpus->Release().value();
    release_lead = Clock::now() - released_at;
    alarm(0);
    if (!has_reported) has_reported = write(STDOUT_FILENO, "\n", 1) == 1;
    // A busy host lengthens the stop. The run grows with it, so the VM never loses more than asked.
    const Clock::duration run = (released_at - *stopped_at) * (100 - percent) / percent;
    std::this_thread::sleep_until(released_at + run - stop_lag);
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
  dwcp::WakePromptly();  // first, because new threads inherit it
  static auto* vcpus = new dwcp::Vcpus(arguments[2], {arguments + 3, arguments + count});
  return dwcp::Throttle(vcpus, lease);
}
