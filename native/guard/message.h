// The format of the guard's requests, its answers and its saved list. A message is a sequence of
// records, each of which ends with a zero byte:
//
//   VERB TEXT
//   vm PID START_TICKS DEADLINE_US IS_PARKED LABEL     any number of these
//   end
//
// Under the verb "saved", each VM is followed by what the guard has found out about it:
//
//   agent NAME
//   process PID START_TICKS UID GID GROUP...           any number of these, each with its files
//   file PATH
//
// A new release reads the list that an old one saved, and answers an old agent.
#pragma once
#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

namespace dwcp {

constexpr size_t kVmsMax = 4096;
constexpr size_t kRequestBytesMax = 4 << 20;

struct ProcessId {
  int pid = 0;
  uint64_t start_ticks = 0;

  bool operator==(const ProcessId& other) const {
    return pid == other.pid && start_ticks == other.start_ticks;
  }
};

// A process that writes for a VM.
struct Writer {
  ProcessId id;
  // Its user, its group and its other groups.
  std::vector<uint32_t> account;
  // What it has open for writing. A path that ends with a slash stands for a whole directory.
  std::set<std::string> files;
};

struct Vm {
  ProcessId id;
  uint64_t deadline_us = 0;
  bool is_parked = false;
  // Its first line is the VM's name. The rest matters only to the agent.
  std::string label;
  std::string agent;
  // QEMU, and then its swtpm. Empty once they have exited, and their writes are flushed.
  std::vector<Writer> writers;
};

struct Message {
  std::string verb;
  std::string text;
  std::vector<Vm> vms;
};

// Empty if the bytes are malformed or incomplete.
std::optional<Message> Parse(std::string_view bytes);
std::string Format(const Message& message);

}  // namespace dwcp
