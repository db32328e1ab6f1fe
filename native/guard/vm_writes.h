// The proofs for all outputs of a stopped VM, taken together.
#pragma once
#include <list>

#include "guard/write_proof.h"

namespace dwcp {

class VmWrites {
 public:
  // The VM's writers and their outputs must stay in place while this exists.
  VmWrites(Vm& vm, const Blocks& blocks);

  // Returns whether an output has changed.
  bool Step(bool may_hold);

  Endpoints blocked() const;
  // Each is flushed, or held back by a block that works.
  bool are_proven() const;
  bool are_flushed() const;
  // One is still being flushed.
  bool are_pending() const;
  // One is still being flushed, and no block is on its way for it.
  bool are_stuck() const;
  // Some wait in the kernel, which keeps them even if the VM is killed.
  bool are_held_in_kernel() const;
  bool are_prepared_for_kill() const;
  bool need_exit() const;
  // The VM has locks on storage that has answered.
  bool keep_others_out() const;

 private:
  template <typename Test>
  bool Any(Test test) const;

  const Vm& vm_;
  std::list<WriteProof> proofs_;
  bool has_logged_flush_ = false;
};

}  // namespace dwcp
