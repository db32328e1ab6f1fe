// Takes one VM through its stages: at its deadline it is frozen, and then thawed or killed.
#pragma once
#include <list>

#include "guard/write_proof.h"

namespace dwcp {

// The watchdog's, which set the pace.
struct Timing {
  uint64_t timeout_us;
  uint64_t grace_us;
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
  Endpoints blocked() const;
  // It is past its deadline, and a write of it may still land. The watchdog must not be fed.
  bool is_overdue() const;
  // The guard has yet to freeze or kill it, or to prove its writes.
  bool has_work_left() const;
  bool is_forgotten() const { return vm_.is_lost && vm_.writers.empty(); }

 private:
  bool StepLeased();
  bool StepFrozen(const Timing& timing);
  bool StepCondemned();
  bool StepKilled();
  bool StepProofs(const Timing& timing);
  void Stop();
  void StartProofs();
  void Condemn(const std::string& reason);
  void Resume();
  bool is_due() const;
  bool is_flushed() const;
  bool holds_file_writes() const;
  bool keeps_others_out() const;

  Vm vm_;
  const Blocks& blocks_;
  // One for each output, except in the stage kLeased.
  std::list<WriteProof> proofs_;
  bool has_logged_flush_ = false;
};

}  // namespace dwcp
