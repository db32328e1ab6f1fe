// Takes one VM through its stages: at its deadline it is frozen, and then thawed or killed.
#pragma once
#include <optional>

#include "guard/vm_writes.h"

namespace dwcp {

// The watchdog's, which set the pace.
struct Timing {
  uint64_t timeout_us;
  uint64_t grace_us;
  // When it began to starve, perhaps for another VM. UINT64_MAX while it is fed.
  uint64_t starving_since_us;
};

class GuardedVm {
 public:
  GuardedVm(Vm vm, const Blocks& blocks);
  GuardedVm(const GuardedVm&) = delete;
  GuardedVm& operator=(const GuardedVm&) = delete;

  // Does what is due, and never waits. Returns whether the saved list is now out of date.
  bool Step(const Timing& timing);
  // Takes the agent's word, after a step.
  void Update(const Vm& listed);
  void Drop();
  // So that they are known if the VM should exit.
  void NoteFiles();

  const Vm& vm() const { return vm_; }
  Endpoints blocked() const { return writes_ ? writes_->blocked() : Endpoints(); }
  // It is past its deadline, and a write of it may still land. The watchdog must not be fed.
  bool is_overdue() const;
  // The guard has yet to freeze or kill it, or to prove its writes.
  bool has_work_left() const;
  // It is dead or about to be killed, and has not yet exited with all its writes ended.
  bool is_ending() const { return writes_ && vm_.stage != Stage::kFrozen; }
  bool is_forgotten() const { return vm_.is_lost && vm_.writers.empty(); }

 private:
  bool StepLeased();
  bool StepFrozen(const Timing& timing);
  bool StepCondemned();
  bool StepKilled();
  void Stop();
  void ForgetFlushes();
  void Condemn(const std::string& reason);
  void Resume();
  void EndBlocks();
  bool is_due() const;
  bool has_lease() const;
  bool MayHold(const Timing& timing) const;
  uint64_t StarvingSinceUs(const Timing& timing) const;

  Vm vm_;
  const Blocks& blocks_;
  // From the freeze until the VM is thawed, or its writes have ended.
  std::optional<VmWrites> writes_;
};

}  // namespace dwcp
