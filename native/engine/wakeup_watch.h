// Calls a function on an I/O thread, with the engine's lock, when a Wakeup is signalled.
#pragma once
#include <functional>
#include <memory>

#include "memory/wakeup.h"

namespace dwcp {

class Engine;

class WakeupWatch {
 public:
  // Null if the process is out of descriptors. Create and destroy it with the engine's lock.
  static std::unique_ptr<WakeupWatch> Open(Engine* engine, const Wakeup& wakeup,
                                           std::function<void()> on_ring);
  ~WakeupWatch();

 private:
  class Watched;
  WakeupWatch(Engine* engine, std::unique_ptr<Watched> watched);

  Engine* engine_;
  std::unique_ptr<Watched> watched_;
};

}  // namespace dwcp
