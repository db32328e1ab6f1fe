// Proves that a process's asynchronous direct writes to one file have ended. With native AIO and
// io_uring they are in flight while no thread waits for them, and fsync does not wait either.
//
// Each kind of storage has a proof that works while the process is frozen. Where none does, the
// file's last close is the proof, because every request holds the file open.
#pragma once
#include "guard/system.h"
#include "guard/vm.h"

namespace dwcp {

class DirectWrites {
 public:
  // Best made while the process lives. `device` is 0 unless the file is a block device.
  DirectWrites(const ProcessId& id, const Output& output, uint64_t device, bool is_alive);

  // Only the last close can prove it.
  bool needs_exit() const { return proof_ == Proof::kLastClose; }

  // May wait for the storage.
  bool HaveEnded(const Descriptor& pin) const;

 private:
  enum class Proof { kNotNeeded, kBufferedRead, kAllocation, kIdleDevice, kIdleFuse, kLastClose };

  static Proof ProofFor(const std::string& file_system_type);
  bool IsMarked(const Descriptor& pin) const;

  Proof proof_ = Proof::kNotNeeded;
  uint64_t file_system_;
  uint64_t device_;
  // A lock on the process's open file, far beyond its data. It ends with the last close.
  struct flock mark_ {};
  bool is_alive_;
  bool has_marked_ = false;
};

}  // namespace dwcp
