// What the guard knows about a VM. All of it is in the saved list.
#pragma once
#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <tuple>
#include <vector>

namespace dwcp {

// swtpm closes its state after each write, and keeps only this file beside it open.
constexpr char kSwtpmLock[] = ".lock";

struct ProcessId {
  int pid = 0;
  uint64_t start_ticks = 0;

  bool operator==(const ProcessId& other) const {
    return pid == other.pid && start_ticks == other.start_ticks;
  }
};

// A TCP server. With a local port, it stands for one connection to that server.
struct Endpoint {
  std::string address;
  uint16_t port = 0;
  uint16_t local_port = 0;

  auto key() const { return std::tie(address, port, local_port); }
  bool operator<(const Endpoint& other) const { return key() < other.key(); }
  bool operator==(const Endpoint& other) const { return key() == other.key(); }
};
using Endpoints = std::set<Endpoint>;

// A regular file or a block device. A number is 0 where it is unknown.
struct File {
  std::string path;
  // In the writer's mount namespace.
  int mount_id = 0;
  uint64_t inode = 0;
  // The device number and type of its file system, which are the same in every namespace.
  uint64_t file_system = 0;
  std::string type;
  // The number of a block device.
  uint64_t device = 0;
  // As for open(2).
  int flags = 0;
  // The writer has a lock on it that keeps other writers out.
  bool is_locked = false;
};

// Where the writes of a VM that is past its deadline are.
enum class Writes { kUnproven, kFlushed, kHeld };

// A way from a process to storage: a file that it writes, or a connection that it has made.
struct Output {
  // -1 once the process has closed it.
  int fd = -1;
  // Set for a connection, and then `file` is empty.
  std::optional<Endpoint> peer;
  File file;
  Writes writes = Writes::kUnproven;
  // What must be blocked to hold its writes back.
  Endpoints blocked;
};

// A process that writes for a VM.
struct Writer {
  ProcessId id;
  // Its user, its group and its other groups.
  std::vector<uint32_t> account;
  // The directory of the cgroup that keeps it frozen.
  std::string cgroup{};
  std::vector<Output> outputs{};
};

enum class Stage {
  // It is parked, or its deadline has not passed.
  kLeased,
  kFrozen,
  // It is killed as soon as its files can be flushed without it.
  kCondemned,
  // A renewal ends its blocks, and gives its last writes time until the new deadline.
  kKilled,
};

struct Vm {
  ProcessId id;
  uint64_t deadline_us = 0;
  bool is_parked = false;
  // Its first line is the VM's name. The rest matters only to the agent.
  std::string label;
  std::string agent;
  Stage stage = Stage::kLeased;
  // When it left the stage kLeased.
  uint64_t stopped_at_us = 0;
  // Its agent has dropped it after its deadline.
  bool is_lost = false;
  // QEMU, and then its swtpm. Empty once they have exited, and their writes have ended.
  std::vector<Writer> writers;
};

}  // namespace dwcp
