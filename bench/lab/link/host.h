// A host of the link: a network namespace with one TUN device in it, whose other side is a
// descriptor.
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

/** Throws std::system_error. The calling thread is in its own namespace again afterwards. */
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
