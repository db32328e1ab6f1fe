// Makes another process execute system calls, using ptrace.
#pragma once
#include <signal.h>
#include <sys/types.h>
#include <sys/user.h>

#include <cstdint>

namespace dwcp {

// Holds the first thread of a process by ptrace for this object's lifetime, some tenths of a
// millisecond. The other threads keep running, so no code is patched: a call reuses the `syscall`
// instruction after which the thread stopped. One thread must create, use and destroy the object.
// If that thread dies meanwhile, so does the process: only dwcp-inject may use this class.
class InjectedCalls {
 public:
  // Throws std::system_error: EPERM if this user may not trace the process, EBUSY if the process is
  // frozen, EAGAIN if the thread was never found in a system call, ENOTSUP except on x86-64.
  explicit InjectedCalls(pid_t pid);
  ~InjectedCalls();
  InjectedCalls(const InjectedCalls&) = delete;
  InjectedCalls& operator=(const InjectedCalls&) = delete;

  // Returns the call's result, or minus errno.
  long Call(long number, uint64_t argument);

 private:
  bool Hold();
  void Detach(int signal);

  pid_t pid_;
  // An unblockable signal that arrived meanwhile, to be delivered on detach.
  int signal_ = 0;
  uint64_t signal_mask_ = 0;
  user_regs_struct registers_{};
};

}  // namespace dwcp
