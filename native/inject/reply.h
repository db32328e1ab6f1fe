// The one message that dwcp-inject sends to the agent. On success the userfaultfd is attached.
#pragma once

namespace dwcp {

// dwcp-inject sends its reply on a socket that it is given as its standard input.
constexpr int kInjectReplyFd = 0;

struct InjectReply {
  // An errno, or 0 on success.
  int error;
  // The name of the step that failed, if `error` is not 0.
  char step[124];
};

}  // namespace dwcp
