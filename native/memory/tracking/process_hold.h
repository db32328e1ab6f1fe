// ProcessHold: stops every thread of another process for this object's lifetime.
#pragma once
#include <sys/types.h>

#include <vector>

namespace dwcp {

// Uses ptrace instead of SIGSTOP, so the process resumes if the agent dies, and a SIGSTOP from
// elsewhere is never undone. Keep it brief. The same thread must create and destroy the object.
class ProcessHold {
 public:
  // Throws std::system_error if the process is gone, cannot be traced, or does not stop in time.
  explicit ProcessHold(pid_t pid);
  ~ProcessHold();
  ProcessHold(const ProcessHold&) = delete;
  ProcessHold& operator=(const ProcessHold&) = delete;

 private:
  struct Thread {
    pid_t id;
    // The signal that was pending at the stop, to be delivered on release.
    int signal;
  };

  bool HoldNewThreads();
  void AwaitStop(Thread* thread);
  void Release();

  pid_t pid_;
  std::vector<Thread> threads_;
};

// Every thread is stopped (state T): nothing runs until somebody sends SIGCONT.
bool IsStopped(pid_t pid);

}  // namespace dwcp
