// A mapped file that somebody truncates, or whose tmpfs is full, answers a touch with SIGBUS, which
// would end the agent. A guarded mapping turns into private zeros instead and reports the loss.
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

  // The mapping no longer shows its file. True before any thread can read the zeros.
  bool lost() const;

 private:
  size_t slot_;
};

}  // namespace dwcp
