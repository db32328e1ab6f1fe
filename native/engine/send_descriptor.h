// Passes a file descriptor to another process over a Unix socket.
#pragma once

#include <sys/socket.h>

#include <cstring>

namespace dwcp {

// Sends `bytes` with a copy of `fd` attached, or alone if `fd` is negative. Returns as sendmsg
// does.
inline ssize_t SendWithDescriptor(int socket, iovec bytes, int fd, int flags) {
  msghdr message{};
  message.msg_iov = &bytes;
  message.msg_iovlen = 1;
  alignas(cmsghdr) char control[CMSG_SPACE(sizeof fd)]{};
  if (fd >= 0) {
    message.msg_control = control;
    message.msg_controllen = sizeof control;
    cmsghdr* rights = CMSG_FIRSTHDR(&message);
    rights->cmsg_level = SOL_SOCKET;
    rights->cmsg_type = SCM_RIGHTS;
    rights->cmsg_len = CMSG_LEN(sizeof fd);
    std::memcpy(CMSG_DATA(rights), &fd, sizeof fd);
  }
  return sendmsg(socket, &message, flags | MSG_NOSIGNAL);
}

}  // namespace dwcp
