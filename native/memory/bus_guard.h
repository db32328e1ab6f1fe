// Accessing a mapped file that was truncated, or whose tmpfs is full, raises SIGBUS, which would
// kill the agent. A guarded mapping is replaced with anonymous zero pages instead, and marked lost.
#pragma once
#include <cstddef>
#include <cstdint>

namespace dwcp {

class BusGuard {
 public:
  // The guard must end before the mapping does. Throws std::system_error beyond 1,024 guards.
  BusGuard(uint8_t* data, uint64_t size_bytes);
  ~BusGuard();
  BusGuard(const BusGuard&) = delete;
  BusGuard& operator=(const BusGuard&) = delete;

  // Whether the file's mapping was replaced. Becomes true before any thread can read the zeros.
  bool lost() const;

 private:
  size_t slot_;
};

}  // namespace dwcp
