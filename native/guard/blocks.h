// Blocks this host's TCP traffic to some endpoints, with the kernel's IPsec policies ("ip xfrm
// policy"). Those belong to no process, and neither a firewall nor a network manager touches them.
// Unlike a routing rule, they also stop a socket that is bound to an interface.
#pragma once
#include <optional>

#include "guard/vm.h"
#include "memory/tracking/descriptor.h"

namespace dwcp {

class Blocks {
 public:
  // The kernel may load a module for this, so it comes before any VM depends on the guard.
  Blocks();

  // Takes over what an earlier guard has blocked.
  void Inherit(const Endpoints& endpoints) { installed_ = endpoints; }
  // Ends every other block.
  void KeepOnly(const Endpoints& wanted);
  // Blocks these, again if somebody has removed a policy, and tests each block.
  void Enforce(const Endpoints& wanted);
  // Whether the last test found all of them blocked.
  bool Covers(const Endpoints& endpoints) const;

 private:
  // Returns 0, or the kernel's error number.
  template <typename Body>
  int Ask(uint16_t type, const Body& body);

  std::optional<Descriptor> netlink_;
  Endpoints installed_;
  Endpoints proven_;
};

}  // namespace dwcp
