// An RDMA protection domain: the memory registrations that one group of queue pairs shares on one
// device. Each peer's link is a separate group, so no peer can use another peer's memory keys.
#pragma once
#include <cstdint>
#include <memory>
#include <string>
#include <utility>

#include "rdma/connection.h"

#if DWCP_HAS_VERBS
namespace dwcp {

class ProtectionDomain {
 public:
  // Returns the protection domain that the queue pairs of `group` share on the connection's device.
  // Returns null and sets `why` on failure.
  static std::shared_ptr<ProtectionDomain> Of(std::shared_ptr<Connection> connection,
                                              uint64_t group, std::string* why);
  ProtectionDomain(std::shared_ptr<Connection> connection, ibv_pd* domain)
      : verbs_(connection->verbs()), connection_(std::move(connection)), domain_(domain) {}
  ~ProtectionDomain() { verbs_.dealloc_pd(domain_); }
  ProtectionDomain(const ProtectionDomain&) = delete;
  ProtectionDomain& operator=(const ProtectionDomain&) = delete;

  const VerbsLibrary& verbs() const { return verbs_; }
  ibv_pd* get() const { return domain_; }
  ibv_context* device() const { return domain_->context; }

 private:
  const VerbsLibrary& verbs_;
  // This connection keeps the device open. librdmacm closes a removed device with its last
  // connection, even while memory is still registered.
  std::shared_ptr<Connection> connection_;
  ibv_pd* domain_;
};

}  // namespace dwcp
#endif
