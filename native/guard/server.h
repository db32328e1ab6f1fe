// The guard's Unix socket. A client connects, sends one request, shuts down its side, and reads the
// answer. Clients are served one at a time, so requests take effect in the order of their connects.
// Nothing here blocks.
#pragma once
#include <poll.h>

#include <functional>
#include <optional>
#include <string>

#include "guard/message.h"
#include "memory/tracking/descriptor.h"

namespace dwcp {

class Server {
 public:
  // What it throws becomes the answer "error".
  using Handler = std::function<Message(const Message& request)>;

  Server(const std::string& path, Handler handler);

  // What to wait for before the next step.
  pollfd awaited() const;
  void Step();
  bool has_client() const { return client_.has_value(); }

 private:
  // These two return false once the client should be dropped.
  bool Receive();
  bool Send();
  Message Answer() const;

  Descriptor listener_;
  Handler handler_;
  std::optional<Descriptor> client_;
  uint64_t drop_at_us_ = 0;
  std::string request_;
  std::string answer_;
};

}  // namespace dwcp
