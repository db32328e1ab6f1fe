// A child process that flushes one output. A thread would not do: one that waits for dead storage
// would keep a guard from exiting, and so the next guard from its watchdog.
#pragma once
#include <sys/types.h>

#include "guard/flush.h"

namespace dwcp {

class Flusher {
 public:
  // Throws if it cannot start one.
  Flusher(const Writer& writer, const Output& output);
  // Kills it, and does not wait.
  ~Flusher();
  Flusher(const Flusher&) = delete;
  Flusher& operator=(const Flusher&) = delete;

  FlushProgress& progress() const { return *progress_; }
  // It has exited without a proof.
  bool HasFailed() const;

  // Collects the killed ones that have exited.
  static void Reap();

 private:
  FlushProgress* progress_;
  pid_t pid_;
};

}  // namespace dwcp
