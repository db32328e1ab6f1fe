#include "rdma/protection_domain.h"

#if DWCP_HAS_VERBS
#include <errno.h>

#include <cstring>
#include <map>
#include <mutex>
#include <utility>

namespace dwcp {

std::shared_ptr<ProtectionDomain> ProtectionDomain::Of(std::shared_ptr<Connection> connection,
                                                       uint64_t group, std::string* why) {
  static std::mutex mutex;
  static std::map<std::pair<ibv_context*, uint64_t>, std::weak_ptr<ProtectionDomain>> domains;
  ibv_context* device = connection->device();
  std::lock_guard<std::mutex> lock(mutex);
  for (auto it = domains.begin(); it != domains.end();) {
    it = it->second.expired() ? domains.erase(it) : std::next(it);
  }
  std::weak_ptr<ProtectionDomain>& known = domains[{device, group}];
  if (std::shared_ptr<ProtectionDomain> domain = known.lock()) return domain;
  ibv_pd* made = connection->verbs().alloc_pd(device);
  if (made == nullptr) {
    *why = std::string("cannot allocate an RDMA protection domain: ") + std::strerror(errno);
    return nullptr;
  }
  auto domain = std::make_shared<ProtectionDomain>(std::move(connection), made);
  known = domain;
  return domain;
}

}  // namespace dwcp
#endif
