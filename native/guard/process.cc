#include "guard/process.h"

#include <poll.h>
#include <sys/syscall.h>

#include "guard/system.h"

namespace dwcp {
namespace {

// The start time is checked after the pidfd is open, so it cannot be that of a reused pid.
template <typename Use>
void WithPidfd(const ProcessId& id, Use use) {
  if (!Exists(id)) return;
  const int fd = static_cast<int>(syscall(SYS_pidfd_open, id.pid, 0));
  if (fd < 0 && !Exists(id)) return;
  const Descriptor pidfd(fd, "pidfd_open");
  if (Exists(id)) use(fd);
}

}  // namespace

std::string ProcPath(int pid, const std::string& name) {
  return "/proc/" + std::to_string(pid) + '/' + name;
}

Stat ReadStat(const std::string& path) {
  const std::string text = ReadText(path);
  if (text.empty()) return {};
  // The name may contain anything. After it come the fields from 3 on.
  const std::vector<std::string> words = Split(text.substr(text.rfind(')') + 1));
  const auto field = [&](size_t number) { return words.at(number - 3); };
  return {field(3).at(0), static_cast<unsigned>(std::stoul(field(9))), std::stoull(field(22))};
}

bool Exists(const ProcessId& id) {
  return ReadStat(ProcPath(id.pid, "stat")).start_ticks == id.start_ticks;
}

bool HasExited(const ProcessId& id) {
  bool has_exited = true;
  WithPidfd(id, [&](int pidfd) {
    pollfd exit{pidfd, POLLIN, 0};
    has_exited = poll(&exit, 1, 0) == 1;
  });
  return has_exited;
}

bool IsExiting(const ProcessId& id) {
  const Stat stat = ReadStat(ProcPath(id.pid, "stat"));
  return stat.start_ticks != id.start_ticks || stat.is_exiting();
}

bool IsThawed(const ProcessId& id) {
  const Stat stat = ReadStat(ProcPath(id.pid, "stat"));
  return stat.start_ticks == id.start_ticks &&
         std::string_view("TtZX").find(stat.state) == std::string_view::npos;
}

void Signal(const ProcessId& id, int signal) {
  WithPidfd(id, [&](int pidfd) { syscall(SYS_pidfd_send_signal, pidfd, signal, nullptr, 0); });
}

void WithDescriptor(const ProcessId& id, int fd, const std::function<void(int)>& use) {
  WithPidfd(id, [&](int pidfd) {
    const int copy = static_cast<int>(syscall(SYS_pidfd_getfd, pidfd, fd, 0));
    if (copy < 0 && (errno == EBADF || errno == ESRCH)) return;
    use(Descriptor(copy, "pidfd_getfd").fd());
  });
}

void ForEachSocket(const ProcessId& id, const std::function<void(int, int)>& use) {
  if (!Exists(id)) return;
  for (const std::string& name : ListDirectory(ProcPath(id.pid, "fd"))) {
    if (!StartsWith(ReadLink(ProcPath(id.pid, "fd/" + name)), "socket:")) continue;
    const int fd = std::stoi(name);
    WithDescriptor(id, fd, [&](int copy) { use(fd, copy); });
  }
}

}  // namespace dwcp
