#include "memory/tracking/outside/foreign_userfaultfd.h"

#include <dlfcn.h>
#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <sys/socket.h>
#include <sys/wait.h>

#include <cstring>
#include <string>
#include <thread>

#include "inject/reply.h"
#include "memory/tracking/descriptor.h"

namespace dwcp {
namespace {

// How long to wait for the dwcp-inject helper. It normally replies in a millisecond or two, but the
// host may be badly overloaded.
constexpr timeval kReplyWithin{10, 0};

[[noreturn]] void Refused(int error, const std::string& step) {
  throw std::system_error(error, std::generic_category(), step);
}

// dwcp-inject is installed in the same directory as the addon.
std::string ProgramPath() {
  Dl_info addon{};
  if (dladdr(&kReplyWithin, &addon) == 0) Refused(ENOENT, "the directory of dwcp-inject");
  const std::string path = addon.dli_fname;
  return path.substr(0, path.rfind('/') + 1) + "dwcp-inject";
}

// Starts the dwcp-inject helper in its own session, with all signals blocked. A signal to the
// agent's process group thus cannot interrupt the helper while it manipulates the `target` process.
pid_t Spawn(pid_t target, int reply_socket) {
  std::string path = ProgramPath();
  std::string pid = std::to_string(target);
  posix_spawnattr_t attributes;
  posix_spawnattr_init(&attributes);
  sigset_t all;
  sigfillset(&all);
  posix_spawnattr_setsigmask(&attributes, &all);
  posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSID | POSIX_SPAWN_SETSIGMASK);
  posix_spawn_file_actions_t files;
  posix_spawn_file_actions_init(&files);
  posix_spawn_file_actions_adddup2(&files, reply_socket, kInjectReplyFd);
  char* const arguments[] = {path.data(), pid.data(), nullptr};
  char* const environment[] = {nullptr};
  pid_t child = -1;
  const int error = posix_spawn(&child, path.c_str(), &files, &attributes, arguments, environment);
  posix_spawn_file_actions_destroy(&files);
  posix_spawnattr_destroy(&attributes);
  if (error != 0) Refused(error, "start of " + path);
  return child;
}

void Reap(pid_t child) {
  while (waitpid(child, nullptr, 0) < 0 && errno == EINTR) {
  }
}

}  // namespace

int FetchUserfaultfd(pid_t pid) {
  int ends[2];
  if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) != 0) {
    Refused(errno, "socketpair");
  }
  const Descriptor ours(ends[0], "socketpair");
  const pid_t child = Spawn(pid, Descriptor(ends[1], "socketpair").fd());
  setsockopt(ours.fd(), SOL_SOCKET, SO_RCVTIMEO, &kReplyWithin, sizeof kReplyWithin);

  InjectReply reply{};
  iovec bytes{&reply, sizeof reply};
  alignas(cmsghdr) char control[CMSG_SPACE(sizeof(int))]{};
  msghdr message{};
  message.msg_iov = &bytes;
  message.msg_iovlen = 1;
  message.msg_control = control;
  message.msg_controllen = sizeof control;
  ssize_t received = 0;
  do {
    received = recvmsg(ours.fd(), &message, MSG_CMSG_CLOEXEC);
  } while (received < 0 && errno == EINTR);
  if (received < 0) {
    // Timed out. Reap the helper in the background and never kill it, because it may still have to
    // restore the registers of the process that it traces.
    std::thread(Reap, child).detach();
    Refused(ETIMEDOUT, "reply of dwcp-inject");
  }
  // Wait for the helper to exit. We then hold the only copy of the userfaultfd, so closing it ends
  // the write tracking.
  Reap(child);
  if (received != sizeof reply) Refused(EPIPE, "dwcp-inject ended without a reply");
  if (reply.error != 0) Refused(reply.error, {reply.step, strnlen(reply.step, sizeof reply.step)});
  const cmsghdr* rights = CMSG_FIRSTHDR(&message);
  if (rights == nullptr) Refused(EMFILE, "receipt of the userfaultfd");
  int fd = -1;
  std::memcpy(&fd, CMSG_DATA(rights), sizeof fd);
  return fd;
}

}  // namespace dwcp
