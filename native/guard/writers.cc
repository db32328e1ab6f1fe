#include "guard/writers.h"

#include <filesystem>
#include <iterator>
#include <sstream>

#include "guard/process.h"
#include "guard/sockets.h"
#include "guard/system.h"

namespace dwcp {
namespace {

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

// A process has the name of the link by which it was started, so its binary counts too.
bool IsSwtpm(int pid) {
  std::error_code hidden;
  const std::string binary = std::filesystem::read_symlink(ProcPath(pid, "exe"), hidden);
  return StartsWith(BaseName(binary), "swtpm") ||
         StartsWith(ReadText(ProcPath(pid, "comm")), "swtpm");
}

}  // namespace

Swtpms FindSwtpms() {
  Swtpms swtpms;
  for (const std::string& name : ListDirectory("/proc")) {
    const int pid = std::atoi(name.c_str());
    if (pid == 0 || !IsSwtpm(pid)) continue;
    if (access(ProcPath(pid, "fd").c_str(), R_OK) != 0) continue;  // another user's
    const ProcessId id{pid, ReadStat(ProcPath(pid, "stat")).start_ticks.value_or(0)};
    // QEMU makes the socket pair for the TPM's commands, so the kernel names it as the peer.
    std::set<int> peers;
    ForEachSocket(id, [&](int, int fd) { peers.insert(SocketOption<ucred>(fd, SO_PEERCRED).pid); });
    for (const int peer : peers) swtpms.emplace(peer, id);
  }
  return swtpms;
}

std::vector<Writer> FindWriters(const ProcessId& qemu, const Swtpms& swtpms) {
  // A missing permission should show now, and not at the deadline.
  ForEachSocket(qemu, [](int, int) {});
  std::vector<Writer> writers{{qemu, AccountOf(qemu.pid)}};
  if (!Exists(qemu)) return {};
  for (auto [each, end] = swtpms.equal_range(qemu.pid); each != end; ++each) {
    const Writer swtpm{each->second, AccountOf(each->second.pid)};
    if (Exists(swtpm.id)) writers.push_back(swtpm);
  }
  return writers;
}

}  // namespace dwcp
