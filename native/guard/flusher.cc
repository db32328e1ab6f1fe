#include "guard/flusher.h"

#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>

#include <csignal>
#include <cstdlib>
#include <list>
#include <new>
#include <stdexcept>

#include "guard/system.h"

namespace dwcp {
namespace {

constexpr size_t kKilledMax = 4096;
constexpr unsigned kFailureDelaySec = 1;

// One that waits for its storage may not die until that answers.
std::list<pid_t> killed;

[[noreturn]] void RunChild(const Writer& writer, const Output& output, FlushProgress& progress) {
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  const bool has_worked = LogFailure([&] {
    // It must keep neither the watchdog nor the guard's lock from the next guard.
    for (const std::string& name : ListDirectory("/proc/self/fd")) {
      if (std::stoi(name) > STDERR_FILENO) close(std::stoi(name));
    }
    Flush(writer, output, progress);
  });
  // The guard starts another as soon as this one has exited.
  if (!has_worked) sleep(kFailureDelaySec);
  std::_Exit(0);
}

}  // namespace

Flusher::Flusher(const Writer& writer, const Output& output) {
  if (killed.size() >= kKilledMax) throw std::runtime_error("too many earlier flushes hang");
  void* memory =
      mmap(nullptr, sizeof *progress_, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  if (memory == MAP_FAILED) ThrowErrno("mmap");
  progress_ = new (memory) FlushProgress;
  pid_ = fork();
  if (pid_ == 0) RunChild(writer, output, *progress_);
  if (pid_ > 0) return;
  munmap(memory, sizeof *progress_);
  ThrowErrno("fork");
}

Flusher::~Flusher() {
  kill(pid_, SIGKILL);
  killed.push_back(pid_);
  munmap(progress_, sizeof *progress_);
}

bool Flusher::HasFailed() const {
  // It stays a zombie, so that its pid is not reused before the destructor's signal.
  siginfo_t exit{};
  waitid(P_PID, static_cast<id_t>(pid_), &exit, WEXITED | WNOHANG | WNOWAIT);
  return exit.si_pid != 0 && !progress_->is_flushed;
}

void Flusher::Reap() {
  killed.remove_if([](pid_t pid) { return waitpid(pid, nullptr, WNOHANG) != 0; });
}

}  // namespace dwcp
