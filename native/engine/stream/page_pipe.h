// Hands pages to a socket by reference, through a pipe (vmsplice, then splice). The kernel reads
// them only when it transmits them, so the peer may get content that was written later.
#pragma once
#include <sys/types.h>
#include <sys/uio.h>

namespace dwcp {

class PagePipe {
 public:
  PagePipe() = default;
  ~PagePipe() { Close(); }
  PagePipe(const PagePipe&) = delete;
  PagePipe& operator=(const PagePipe&) = delete;

  // Works like a non-blocking writev, but the next call must begin with the first byte that this
  // one did not send. Where the system allows no pipe or no vmsplice, the kernel copies instead.
  // `frame_bytes` is all that is left of the frame. Until its end, TCP sends only full segments.
  ssize_t Send(int socket, iovec* parts, int count, size_t frame_bytes);
  void Close();

 private:
  bool Open();

  int ends_[2] = {-1, -1};
  size_t held_bytes_ = 0;  // in the pipe, and not yet in the socket
  bool copies_ = false;
};

}  // namespace dwcp
