// dwcp-guard SOCKET: enforces the lease of this host, even if its agent hangs (src/ports/guard.ts).
// It keeps its list beside the socket, whose directory must be in memory, as /run is.
//
// DWCP_GUARD_STAND_IN_MS replaces the watchdog with one that has this timeout and resets nothing.
//
// dwcp-guard --watchdogs [OWN_DEVICE...]: tells "dwcp doctor" which watchdogs it would use. For
// tests, DWCP_GUARD_SYSTEM_ROOT names a directory with a made-up /proc, /run and /sys for that.
#include <sched.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/signalfd.h>
#include <sys/stat.h>

#include <csignal>
#include <cstdlib>
#include <cstring>
#include <fstream>
#include <stdexcept>

#include "guard/guard.h"
#include "guard/server.h"
#include "guard/system.h"

namespace dwcp {
namespace {

constexpr int kTickMs = 100;
// While the watchdog starves.
constexpr int kHurriedTickMs = 20;

// A guard that is late resets the host. That is safe, so a failure here is only logged.
void ResistOverload() {
  const auto expect = [](bool has_worked, const std::string& what) {
    if (!has_worked) Log("cannot " + what + ": " + std::strerror(errno));
  };
  expect(mlockall(MCL_CURRENT) == 0 && mlockall(MCL_FUTURE | MCL_ONFAULT) == 0, "lock memory");
  // The processes that flush get an ordinary priority.
  const sched_param highest{sched_get_priority_max(SCHED_RR)};
  expect(sched_setscheduler(0, SCHED_RR | SCHED_RESET_ON_FORK, &highest) == 0, "run in real time");
  std::ofstream score("/proc/self/oom_score_adj");
  expect(!(score << "-1000" << std::flush).fail(), "escape the OOM killer");
}

std::unique_ptr<Watchdog> ChooseWatchdog() {
  const char* stand_in_ms = std::getenv("DWCP_GUARD_STAND_IN_MS");
  if (stand_in_ms == nullptr) {
    ResistOverload();
    return KernelWatchdog();
  }
  const int timeout_ms = std::atoi(stand_in_ms);
  if (timeout_ms <= 0) throw std::runtime_error("DWCP_GUARD_STAND_IN_MS must be a positive number");
  Log("the watchdog is a stand-in for tests, and never resets this host");
  return StandInWatchdog(static_cast<uint64_t>(timeout_ms));
}

int OpenStopSignals() {
  sigset_t signals;
  sigemptyset(&signals);
  for (const int each : {SIGTERM, SIGINT, SIGHUP}) sigaddset(&signals, each);
  sigprocmask(SIG_BLOCK, &signals, nullptr);
  return signalfd(-1, &signals, SFD_CLOEXEC);
}

[[noreturn]] void Run(const std::string& path) {
  const Descriptor signals(OpenStopSignals(), "signalfd");
  umask(0077);
  mkdir(path.substr(0, path.rfind('/')).c_str(), 0700);
  const std::string lock_path = path + ".lock";
  const Descriptor lock(open(lock_path.c_str(), O_CREAT | O_CLOEXEC, 0600), lock_path.c_str());
  if (flock(lock.fd(), LOCK_EX | LOCK_NB) != 0) throw std::runtime_error("a guard has " + path);

  Guard guard(path + ".list", ChooseWatchdog());
  bool is_stopping = false;
  bool has_living_agent = false;
  Server server(path, [&](const Message& request) {
    has_living_agent = is_stopping && request.verb == "watch";
    return guard.Answer(request);
  });
  Log("listening at " + path);
  for (;;) {
    guard.Enforce();
    // With running VMs, the guard leaves only if their agent lives: systemd then starts the next
    // guard before the watchdog fires. Otherwise it sees them to their deadlines.
    if (is_stopping && !server.has_client() && (guard.TryRetire() || has_living_agent)) break;
    pollfd awaited[] = {server.awaited(), {is_stopping ? -1 : signals.fd(), POLLIN, 0}};
    const int tick_ms = guard.IsOverdue() ? kHurriedTickMs : kTickMs;
    poll(awaited, 2, guard.is_idle() && !server.has_client() ? -1 : tick_ms);
    is_stopping |= awaited[1].revents != 0;
    server.Step();
  }
  if (guard.is_idle()) unlink(path.c_str());
  std::_Exit(0);
}

}  // namespace
}  // namespace dwcp

int main(int count, char** arguments) {
  if (count >= 2 && std::strcmp(arguments[1], "--watchdogs") == 0) {
    const char* root = std::getenv("DWCP_GUARD_SYSTEM_ROOT");
    std::puts(
        dwcp::DescribeWatchdogs(root ? root : "", {arguments + 2, arguments + count}).c_str());
    return 0;
  }
  if (count != 2 || arguments[1][0] != '/') {
    std::fprintf(stderr, "usage: dwcp-guard /PATH/OF/SOCKET (dwcp-guard.service runs it)\n");
    return 2;
  }
  // A journal that is dead, or waits for its disk, must not stop the guard.
  std::signal(SIGPIPE, SIG_IGN);
  fcntl(STDERR_FILENO, F_SETFL, fcntl(STDERR_FILENO, F_GETFL) | O_NONBLOCK);
  try {
    dwcp::Run(arguments[1]);
  } catch (const std::exception& error) {
    dwcp::Log(error.what());
    std::_Exit(1);
  }
}
