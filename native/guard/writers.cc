#include "guard/writers.h"

#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>

#include <csignal>
#include <iterator>
#include <sstream>

#include "guard/system.h"

namespace dwcp {
namespace {

std::string ProcPath(int pid, const std::string& name) {
  return "/proc/" + std::to_string(pid) + '/' + name;
}

bool EndsWith(std::string_view text, std::string_view end) {
  return text.size() >= end.size() && text.substr(text.size() - end.size()) == end;
}

struct Stat {
  char state = 'X';
  std::optional<uint64_t> start_ticks;
};

Stat ReadStat(int pid) {
  const std::string text = ReadText(ProcPath(pid, "stat"));
  if (text.empty()) return {};
  // The name may contain anything. After it come the fields from 3 on, and the start time is 22.
  std::istringstream fields(text.substr(text.rfind(')') + 1));
  const std::vector<std::string> words{std::istream_iterator<std::string>(fields), {}};
  return {words.at(0).at(0), std::stoull(words.at(22 - 3))};
}

bool Exists(const ProcessId& id) { return ReadStat(id.pid).start_ticks == id.start_ticks; }

// The start time is checked after the pidfd is open, so it cannot be that of a reused pid.
template <typename Use>
void WithPidfd(const ProcessId& id, Use use) {
  if (!Exists(id)) return;
  const int fd = static_cast<int>(syscall(SYS_pidfd_open, id.pid, 0));
  if (fd < 0 && !Exists(id)) return;
  const Descriptor pidfd(fd, "pidfd_open");
  if (Exists(id)) use(fd);
}

template <typename Use>
void ForEachSocket(const ProcessId& id, Use use) {
  WithPidfd(id, [&](int pidfd) {
    for (const std::string& name : ListDirectory(ProcPath(id.pid, "fd"))) {
      if (ReadLink(ProcPath(id.pid, "fd/" + name)).rfind("socket:", 0) != 0) continue;
      const int fd = static_cast<int>(syscall(SYS_pidfd_getfd, pidfd, std::stoi(name), 0));
      if (fd < 0 && (errno == EBADF || errno == ESRCH)) continue;
      use(Descriptor(fd, "pidfd_getfd").fd());
    }
  });
}

template <typename Value>
Value SocketOption(int socket, int name) {
  Value value{};
  socklen_t size = sizeof value;
  getsockopt(socket, SOL_SOCKET, name, &value, &size);
  return value;
}

// Empty if the process is gone.
std::vector<uint32_t> AccountOf(int pid) {
  std::vector<uint32_t> account;
  std::istringstream status(ReadText(ProcPath(pid, "status")));
  for (std::string line, key; std::getline(status, line);) {
    std::istringstream words(line);
    words >> key;
    const std::vector<uint32_t> ids{std::istream_iterator<uint32_t>(words), {}};
    // The last of the four ids is the one for file access.
    if (key == "Uid:" || key == "Gid:") account.push_back(ids.at(3));
    if (key == "Groups:") account.insert(account.end(), ids.begin(), ids.end());
  }
  return account;
}

}  // namespace

Swtpms FindSwtpms() {
  Swtpms swtpms;
  for (const std::string& name : ListDirectory("/proc")) {
    const int pid = std::atoi(name.c_str());
    if (pid == 0 || ReadText(ProcPath(pid, "comm")).rfind("swtpm", 0) != 0) continue;
    if (access(ProcPath(pid, "fd").c_str(), R_OK) != 0) continue;  // another user's
    const ProcessId id{pid, ReadStat(pid).start_ticks.value_or(0)};
    // QEMU makes the socket pair for the TPM's commands, so the kernel names it as the peer.
    std::set<int> peers;
    ForEachSocket(id, [&](int fd) { peers.insert(SocketOption<ucred>(fd, SO_PEERCRED).pid); });
    for (const int peer : peers) swtpms.emplace(peer, id);
  }
  return swtpms;
}

std::vector<Writer> FindWriters(const ProcessId& qemu, const Swtpms& swtpms) {
  // A missing permission should show now, and not at the deadline.
  ForEachSocket(qemu, [](int) {});
  std::vector<Writer> writers{{qemu, AccountOf(qemu.pid), {}}};
  if (!Exists(qemu)) return {};
  for (auto [each, end] = swtpms.equal_range(qemu.pid); each != end; ++each) {
    const Writer swtpm{each->second, AccountOf(each->second.pid), {}};
    if (Exists(swtpm.id)) writers.push_back(swtpm);
  }
  return writers;
}

void UpdateFiles(Writer& writer) {
  if (!Exists(writer.id)) return;
  const std::string directory = ProcPath(writer.id.pid, "fd/");
  std::set<std::string> files;
  for (const std::string& name : ListDirectory(directory)) {
    std::string path = ReadLink(directory + name);
    if (path[0] != '/' || EndsWith(path, " (deleted)")) continue;
    // The link's own mode says how the file was opened.
    struct stat link {};
    if (lstat((directory + name).c_str(), &link) != 0 || !(link.st_mode & S_IWUSR)) continue;
    // swtpm closes its state after each write, and keeps only the lock beside it open.
    if (EndsWith(path, "/.lock")) path.erase(path.rfind('/') + 1);
    files.insert(path);
  }
  // It may have exited half-way through the list.
  if (ListDirectory(directory).empty() || !Exists(writer.id)) return;
  // swtpm gives up its lock for a migration, without a flush.
  for (const std::string& path : writer.files) {
    if (path.back() == '/') files.insert(path);
  }
  writer.files = std::move(files);
}

bool IsThawed(const ProcessId& id) {
  const Stat stat = ReadStat(id.pid);
  return stat.start_ticks == id.start_ticks &&
         std::string_view("TtZX").find(stat.state) == std::string_view::npos;
}

void DiscardUnsentOnClose(const ProcessId& id) {
  ForEachSocket(id, [](int fd) {
    const linger at_once{1, 0};
    if (SocketOption<int>(fd, SO_PROTOCOL) != IPPROTO_TCP) return;
    setsockopt(fd, SOL_SOCKET, SO_LINGER, &at_once, sizeof at_once);
  });
}

void Kill(const ProcessId& id) {
  WithPidfd(id, [](int pidfd) { syscall(SYS_pidfd_send_signal, pidfd, SIGKILL, nullptr, 0); });
}

void AwaitExit(const ProcessId& id) {
  WithPidfd(id, [](int pidfd) {
    for (pollfd exit{pidfd, POLLIN, 0}; poll(&exit, 1, -1) != 1;) continue;
  });
}

}  // namespace dwcp
