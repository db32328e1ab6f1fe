// Proves of one output of a stopped VM that its writes are flushed or held back.
#pragma once
#include <optional>

#include "guard/blocks.h"
#include "guard/flusher.h"

namespace dwcp {

class WriteProof {
 public:
  // These must outlive it.
  WriteProof(const Vm& vm, const Writer& writer, Output& output, const Blocks& blocks)
      : vm_(vm), writer_(writer), output_(output), blocks_(blocks) {}

  // Returns whether the output has changed. With `may_hold` it asks for a block, in the output's
  // `blocked`, and the next step sees whether that works.
  bool Step(bool may_hold);

  bool is_proven() const;
  // Killing the writer now would not hinder the proof.
  bool is_prepared() const;
  // There is no proof while the writer lives.
  bool needs_exit() const;
  const Output& output() const { return output_; }

 private:
  bool StepFlush();
  bool StepHold();
  bool FollowPaths();
  Endpoints FindPaths() const;
  std::string Name() const;

  const Vm& vm_;
  const Writer& writer_;
  Output& output_;
  const Blocks& blocks_;
  std::optional<Flusher> flusher_;
  bool has_tried_hold_ = false;
  // A held device has got a path that cannot be blocked.
  bool has_open_path_ = false;
  uint64_t next_path_check_us_ = 0;
};

// As in the guard's log.
std::string NameOf(const Vm& vm);

}  // namespace dwcp
