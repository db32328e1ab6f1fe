// Calls a function on an I/O thread, with the engine's lock, when a bell has rung.
#pragma once
#include <functional>
#include <memory>

#include "memory/bell.h"

namespace dwcp {

class Engine;

class BellWatch {
 public:
  // Null if the process is out of descriptors. Create and destroy it with the engine's lock.
  static std::unique_ptr<BellWatch> Open(Engine* engine, const Bell& bell,
                                         std::function<void()> on_ring);
  ~BellWatch();

 private:
  class Watched;
  BellWatch(Engine* engine, std::unique_ptr<Watched> watched);

  Engine* engine_;
  std::unique_ptr<Watched> watched_;
};

}  // namespace dwcp
