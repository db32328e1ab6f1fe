// Finds and kills the processes that write for a VM. It uses only /proc and pidfds, so it never
// waits for a VM's storage. Each function throws if the kernel refuses to answer.
#pragma once
#include <map>
#include <vector>

#include "guard/message.h"

namespace dwcp {

// The swtpms of this host, by the pid of the QEMU that each serves.
using Swtpms = std::multimap<int, ProcessId>;
Swtpms FindSwtpms();

// A VM's QEMU and its swtpm, without their files. Empty if QEMU is gone.
std::vector<Writer> FindWriters(const ProcessId& qemu, const Swtpms& swtpms);

// Keeps the last known files of a writer that has exited.
void UpdateFiles(Writer& writer);

// Whether the main thread is neither stopped nor dead.
bool IsThawed(const ProcessId& id);

// A socket outlives its process, and would deliver a write to an NBD, iSCSI or Ceph server minutes
// later. After this call, the process's TCP sockets discard their data when they close.
void DiscardUnsentOnClose(const ProcessId& id);

void Kill(const ProcessId& id);

// Blocks until every thread has exited.
void AwaitExit(const ProcessId& id);

}  // namespace dwcp
