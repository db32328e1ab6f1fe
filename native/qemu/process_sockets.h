// Duplicates a unix socket of another process. That needs the right to trace it.
#pragma once

#include <sys/syscall.h>
#include <sys/xattr.h>
#include <unistd.h>

#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <string>

namespace dwcp::qemu {

// Nothing else may be duplicated: closing a file can wait for its storage, and a network socket
// would take on our cgroup's traffic class.
inline bool IsUnixSocket(const std::filesystem::path& descriptor) {
  std::error_code ignored;
  if (std::filesystem::read_symlink(descriptor, ignored).native().rfind("socket:", 0) != 0)
    return false;
  char protocol[32] = {};
  getxattr(descriptor.c_str(), "system.sockprotoname", protocol, sizeof protocol - 1);
  return std::strncmp(protocol, "UNIX", 4) == 0;
}

// Returns a duplicate of the first unix socket that `is_wanted` accepts, or -1.
template <typename Predicate>
int DuplicateUnixSocket(pid_t pid, Predicate is_wanted) {
  using Directory = std::filesystem::directory_iterator;
  const int process = static_cast<int>(syscall(SYS_pidfd_open, pid, 0));
  if (process < 0) return -1;
  int found = -1;
  std::error_code error;
  for (Directory each("/proc/" + std::to_string(pid) + "/fd", error);
       found < 0 && !error && each != Directory(); each.increment(error)) {
    if (!IsUnixSocket(each->path())) continue;
    const int theirs = std::atoi(each->path().filename().c_str());
    const int copy = static_cast<int>(syscall(SYS_pidfd_getfd, process, theirs, 0));
    if (copy < 0) continue;
    if (is_wanted(copy)) {
      found = copy;
    } else {
      close(copy);
    }
  }
  close(process);
  return found;
}

}  // namespace dwcp::qemu
