// dwcp-account: acts for a VM whose QEMU is not root. GROUPS is a list of numbers, such as "4,36".
//
//   exec GROUPS PROGRAM ARGUMENT...    runs QEMU, which keeps exactly these supplementary groups
//   denied GROUPS UID GID ROOT FILE... prints each file that the account cannot read and write
#include <grp.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cstddef>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <iterator>
#include <vector>

namespace {

int Fail(const char* what) {
  std::perror(what);
  return 1;
}

bool SetGroups(char* list) {
  std::vector<gid_t> groups;
  for (char* id = std::strtok(list, ","); id != nullptr; id = std::strtok(nullptr, ",")) {
    groups.push_back(std::strtoul(id, nullptr, 10));
  }
  return setgroups(groups.size(), groups.data()) == 0;
}

// QEMU replaces its supplementary groups when it drops to a user, and has no option to name them.
// So its call to setgroups is made to succeed without an effect.
int Exec(char** command) {
  sock_filter rules[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(seccomp_data, nr)),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_setgroups, 0, 1),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | 0),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
  };
  const sock_fprog filter = {std::size(rules), rules};
  if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 ||
      prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter) != 0) {
    return Fail("seccomp");
  }
  execvp(command[0], command);
  return Fail(command[0]);
}

// The kernel is asked, because permission bits do not tell about ACLs or a file server's rules.
int Denied(uid_t user, gid_t group, const char* root, char** files) {
  if (chroot(root) != 0 || chdir("/") != 0) return Fail(root);
  if (setgid(group) != 0 || setuid(user) != 0) return Fail("setuid");
  for (; *files != nullptr; files++) {
    if (access(*files, R_OK | W_OK) != 0) std::puts(*files);
  }
  return 0;
}

}  // namespace

int main(int count, char** args) {
  const bool is_exec = count > 3 && std::strcmp(args[1], "exec") == 0;
  if (!is_exec && (count < 6 || std::strcmp(args[1], "denied") != 0)) {
    std::fprintf(stderr, "usage: dwcp-account exec|denied GROUPS ... (the agent runs it)\n");
    return 2;
  }
  if (!SetGroups(args[2])) return Fail("setgroups");
  if (is_exec) return Exec(args + 3);
  return Denied(std::strtoul(args[3], nullptr, 10), std::strtoul(args[4], nullptr, 10), args[5],
                args + 6);
}
