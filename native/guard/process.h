// Inspects and signals a process. It uses only /proc and pidfds, so it never waits for a VM's
// storage. Each function throws if the kernel refuses to answer.
#pragma once
#include <functional>
#include <optional>
#include <string>

#include "guard/vm.h"

namespace dwcp {

std::string ProcPath(int pid, const std::string& name);

// Of a process or a thread. The defaults are those of one that is gone.
struct Stat {
  char state = 'X';
  unsigned flags = 0;
  std::optional<uint64_t> start_ticks;

  // 0x4 is the kernel's PF_EXITING.
  bool is_exiting() const { return !start_ticks || (flags & 0x4) != 0; }
};
Stat ReadStat(const std::string& path);

// A zombie exists.
bool Exists(const ProcessId& id);

// Whether every thread has exited, so that all its descriptors are closed.
bool HasExited(const ProcessId& id);

// Whether the main thread has begun to exit. Closing its files may take as long as their storage.
bool IsExiting(const ProcessId& id);

// Whether the main thread is neither stopped nor dead.
bool IsThawed(const ProcessId& id);

void Signal(const ProcessId& id, int signal);

// Lends `use` a copy of the process's descriptor, unless that is closed. Closing the copy of a file
// may wait for its storage.
void WithDescriptor(const ProcessId& id, int fd, const std::function<void(int copy)>& use);

void ForEachSocket(const ProcessId& id, const std::function<void(int fd, int copy)>& use);

}  // namespace dwcp
