// The one message that dwcp-inject sends to the agent. On success the userfaultfd is attached.
#pragma once

namespace dwcp {

// The socket is the program's standard input.
constexpr int kInjectReplyFd = 0;

struct InjectReply {
  // An errno, or 0 on success.
  int error;
  // The step that failed.
  char step[124];
};

}  // namespace dwcp
