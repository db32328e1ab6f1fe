#include "inject/target_cgroup.h"

#include <fcntl.h>
#include <linux/sched.h>
#include <mntent.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <csignal>
#include <cstdio>
#include <cstring>
#include <string>

namespace dwcp {
namespace {

// Empty if cgroup v2 is not mounted.
std::string MountPoint() {
  FILE* mounts = setmntent("/proc/mounts", "re");
  if (mounts == nullptr) return "";
  const mntent* mount = getmntent(mounts);
  while (mount != nullptr && std::strcmp(mount->mnt_type, "cgroup2") != 0)
    mount = getmntent(mounts);
  const std::string found = mount == nullptr ? "" : mount->mnt_dir;
  endmntent(mounts);
  return found;
}

// The path below the mount point. Empty if it cannot be read.
std::string CgroupOf(pid_t pid) {
  FILE* list = std::fopen(("/proc/" + std::to_string(pid) + "/cgroup").c_str(), "re");
  if (list == nullptr) return "";
  std::string found;
  for (char line[4096]; std::fgets(line, sizeof line, list) != nullptr;) {
    if (std::strncmp(line, "0::", 3) == 0) found.assign(line + 3, std::strcspn(line + 3, "\n"));
  }
  std::fclose(list);
  return found;
}

}  // namespace

pid_t ForkIntoCgroupOf(pid_t target) {
  const std::string root = MountPoint(), path = CgroupOf(target);
  if (root.empty() || path.empty()) return -1;
  const int cgroup = open((root + path).c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  if (cgroup < 0) return -1;
  clone_args arguments{};
  arguments.flags = CLONE_INTO_CGROUP;
  arguments.exit_signal = SIGCHLD;
  arguments.cgroup = static_cast<unsigned>(cgroup);
  const auto child = static_cast<pid_t>(syscall(SYS_clone3, &arguments, sizeof arguments));
  close(cgroup);
  return child;
}

}  // namespace dwcp
