// ProcessHold: stops every thread of another process for this object's lifetime.
#pragma once
#include <sys/types.h>

#include <vector>

namespace dwcp {

// The hold uses ptrace instead of SIGSTOP, so it ends if the agent dies and never undoes another
// SIGSTOP. A hold must be brief. One thread must create and destroy the object.
class ProcessHold {
 public:
  // Throws std::system_error where the process is gone, may not be held, or does not stop.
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
