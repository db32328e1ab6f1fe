// One host of the emulated link: a network namespace with a TUN device, whose packets this process
// reads and writes.
#pragma once

#include <cstdint>
#include <string>

namespace dwcp::lab {

struct Host {
  std::string name;
  std::string address;
  /** The TUN descriptor. Each read or write is one packet from or to the namespace. */
  int device = -1;
  /** The namespace's /proc/net/dev. */
  int statistics = -1;
};

/**
 * Creates the namespace and its device. The calling thread returns to its own namespace. Throws
 * std::system_error.
 */
void MakeHost(Host* host);

/** Packets that the kernel dropped before they came out of the device. */
uint64_t DeviceDrops(const Host& host);

/** Kills the namespace's processes and removes the namespace. A missing namespace is ignored. */
void RemoveHost(const std::string& name);

/** Removes the namespaces of links that were killed before they could clean up. */
void RemoveStaleHosts();

/** `dwcp-lab-PID-SIDE`. */
std::string HostName(int pid, char side);

}  // namespace dwcp::lab
