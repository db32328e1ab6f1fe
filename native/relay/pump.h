// The thread that compresses and decompresses a relayed connection. It moves bytes between the
// local program's socket and a socket that dwcp forwards to the other host.
#pragma once
#include <unistd.h>

#include <array>
#include <functional>
#include <memory>
#include <mutex>
#include <string>
#include <thread>

#include "memory/wakeup.h"
#include "relay/transcoder.h"

namespace dwcp::relay {

struct PumpCounters {
  Stage stage = Stage::kSilent;
  uint64_t read_bytes = 0, written_bytes = 0;  // at the program's socket
  Savings savings;
};

// Two connected sockets that do not block. Throws std::system_error.
std::array<int, 2> SocketPair();

class Pump {
 public:
  using OnBroken = std::function<void(const std::string& reason)>;

  // Duplicates `read_fd` and `write_fd`, the program's connection. `on_broken` runs at most once,
  // on the pump's thread. Throws std::system_error.
  Pump(int read_fd, int write_fd, std::shared_ptr<PageCache> cache, OnBroken on_broken);
  ~Pump();

  // The descriptor that the link reads and writes in place of the program's socket.
  int carried_fd() const { return carried_.fd; }
  PumpCounters counters();

 private:
  struct Descriptor {
    int fd = -1;
    ~Descriptor() {
      if (fd >= 0) close(fd);
    }
  };

  void Run();
  // Runs one iteration of the thread's loop. Returns false when the thread should stop.
  bool Turn();

  std::shared_ptr<PageCache> cache_;
  OnBroken on_broken_;
  Transcoder transcoder_;
  Descriptor from_program_, to_program_, peer_, carried_;
  Wakeup stop_;
  bool peer_ended_ = false, program_shut_ = false;
  std::mutex mutex_;
  PumpCounters counters_;
  std::thread thread_;
};

}  // namespace dwcp::relay
