// Heartbeat lines that the guest writes to a pipe, so that a test can see independently of dwcp
// when and where it runs.
#pragma once
#include <cstdint>
#include <string>

namespace dwcp::guest {

// One line per beat, at most one a millisecond: "PID START_NS COUNTER NOW_NS". PID and START_NS
// name this process; both times are CLOCK_MONOTONIC. A line is one write below PIPE_BUF, so lines
// of many guests never mix. The working thread writes the line, so a stopped guest is silent. The
// write never blocks: a pipe that is full or has no reader loses the line.
class Heartbeat {
 public:
  // The heartbeat is off if `pipe_path` is null or the pipe has no reader.
  explicit Heartbeat(const char* pipe_path);
  ~Heartbeat();
  Heartbeat(const Heartbeat&) = delete;
  Heartbeat& operator=(const Heartbeat&) = delete;

  void SendCounter(uint64_t counter);

 private:
  int fd_ = -1;
  std::string name_;
  uint64_t last_ns_ = 0;
};

}  // namespace dwcp::guest
