#include "guard/freezer.h"

#include <sys/stat.h>

#include <algorithm>
#include <stdexcept>

#include "guard/mounts.h"
#include "guard/process.h"
#include "guard/system.h"

namespace dwcp {
namespace {

// Begins the name of a cgroup that the guard has made.
constexpr char kOwnPrefix[] = "dwcp-frozen-";

// Does nothing if the cgroup or the process is gone.
void Write(const std::string& path, const std::string& text) {
  const int fd = open(path.c_str(), O_WRONLY | O_CLOEXEC);
  if (fd < 0) return RequireGone(path);
  const Descriptor file(fd, "open");
  if (write(fd, text.data(), text.size()) < 0) RequireGone(path);
}

// The path in the hierarchy, without a slash at its end. Empty also for the root.
std::string CgroupOf(int pid) {
  for (const std::string& line : Split(ReadText(ProcPath(pid, "cgroup")), "\n")) {
    if (StartsWith(line, "0::") && line != "0::/") return line.substr(3);
  }
  return "";
}

std::string HierarchyDirectory() {
  static std::string directory;
  if (!directory.empty()) return directory;
  for (const Mount& mount : MountsOf(getpid())) {
    if (mount.type == "cgroup2" && mount.root == "/") return directory = mount.point;
  }
  throw std::runtime_error("this host has no cgroup v2");
}

std::string DirectoryOf(int pid) {
  const std::string path = CgroupOf(pid);
  if (StartsWith(path, "/..")) throw std::runtime_error("its cgroup is out of the guard's reach");
  return HierarchyDirectory() + path;
}

bool HoldsOnly(const std::string& cgroup, const std::vector<Writer>& writers) {
  if (!StartsWith(ReadText(cgroup + "/cgroup.stat"), "nr_descendants 0\n")) return false;
  for (const std::string& pid : Split(ReadText(cgroup + "/cgroup.procs"))) {
    const auto is_it = [&](const Writer& each) { return each.id.pid == std::stoi(pid); };
    if (std::none_of(writers.begin(), writers.end(), is_it)) return false;
  }
  return true;
}

// A process that shares its cgroup moves into one below it, where the same limits apply.
std::string Isolate(int pid, const std::vector<Writer>& writers) {
  const std::string current = DirectoryOf(pid);
  std::string cgroup = current;
  // libvirt spreads a domain's threads over a subtree, which holds only that domain's processes.
  while (ReadText(cgroup + "/cgroup.type") == "threaded\n") cgroup = ParentOf(cgroup);
  if (cgroup != current || ReadText(cgroup + "/cgroup.type") == "domain threaded\n") {
    if (IsWithin(DirectoryOf(getpid()), cgroup)) throw std::runtime_error("it is with the guard");
    return cgroup;
  }
  if (HoldsOnly(cgroup, writers)) return cgroup;
  cgroup += '/' + (kOwnPrefix + std::to_string(pid));
  if (mkdir(cgroup.c_str(), 0755) != 0 && errno != EEXIST) ThrowErrno(cgroup);
  Write(cgroup + "/cgroup.procs", std::to_string(pid));
  return cgroup;
}

}  // namespace

void Freeze(std::vector<Writer>& writers) {
  for (Writer& writer : writers) {
    if (HasExited(writer.id)) continue;
    writer.cgroup = Isolate(writer.id.pid, writers);
    Write(writer.cgroup + "/cgroup.freeze", "1");
    if (!IsStillFrozen(writer)) throw std::runtime_error(writer.cgroup + " does not freeze");
  }
}

bool IsStillFrozen(const Writer& writer) {
  const bool is_frozen = !writer.cgroup.empty() &&
                         ReadText(writer.cgroup + "/cgroup.freeze") == "1\n" &&
                         IsWithin(DirectoryOf(writer.id.pid), writer.cgroup);
  return is_frozen || HasExited(writer.id);
}

void Thaw(Writer& writer) {
  const std::string cgroup = writer.cgroup;
  if (cgroup.empty()) return;
  Write(cgroup + "/cgroup.freeze", "0");
  writer.cgroup.clear();
  if (!StartsWith(BaseName(cgroup), kOwnPrefix)) return;
  LogFailure([&] {
    for (const std::string& pid : Split(ReadText(cgroup + "/cgroup.procs"))) {
      Write(ParentOf(cgroup) + "/cgroup.procs", pid);
    }
    if (rmdir(cgroup.c_str()) != 0) RequireGone(cgroup);
  });
}

}  // namespace dwcp
