#include "guard/blocks.h"

// glibc's definitions of addresses must come before the kernel's.
#include <netinet/in.h>
#include <netinet/tcp.h>

#include <linux/netlink.h>
#include <linux/xfrm.h>

#include <algorithm>
#include <cstring>

#include "guard/sockets.h"
#include "guard/system.h"

namespace dwcp {
namespace {

xfrm_selector SelectorOf(const Endpoint& endpoint) {
  const SocketAddress server = SocketAddress::Of(endpoint.address, endpoint.port);
  xfrm_selector selector{};
  selector.family = server.any.sa_family;
  if (server.is_v4()) {
    selector.daddr.a4 = server.v4.sin_addr.s_addr;
  } else {
    std::memcpy(selector.daddr.a6, &server.v6.sin6_addr, sizeof selector.daddr.a6);
  }
  selector.prefixlen_d = server.is_v4() ? 32 : 128;
  selector.proto = IPPROTO_TCP;
  selector.dport = htons(endpoint.port);
  selector.dport_mask = UINT16_MAX;
  selector.sport = htons(endpoint.local_port);
  selector.sport_mask = endpoint.local_port == 0 ? 0 : UINT16_MAX;
  return selector;
}

xfrm_userpolicy_info PolicyFor(const Endpoint& endpoint) {
  xfrm_userpolicy_info policy{};
  policy.sel = SelectorOf(endpoint);
  policy.lft.soft_byte_limit = policy.lft.hard_byte_limit = XFRM_INF;
  policy.lft.soft_packet_limit = policy.lft.hard_packet_limit = XFRM_INF;
  policy.dir = XFRM_POLICY_OUT;
  policy.action = XFRM_POLICY_BLOCK;
  return policy;
}

// Traffic through such an interface skips every policy. That is the default only for loopback.
bool HasExemptInterface() {
  const std::string directory = "/proc/sys/net/ipv4/conf/";
  const std::vector<std::string> names = ListDirectory(directory);
  return std::any_of(names.begin(), names.end(), [&](const std::string& name) {
    return name != "lo" && ReadText(directory + name + "/disable_xfrm") == "1\n";
  });
}

// Asks the kernel what it would do with a packet of that connection. In repair mode a socket may
// share a port that is in use, and connects without sending anything.
bool IsRefused(const Endpoint& endpoint) {
  const SocketAddress server = SocketAddress::Of(endpoint.address, endpoint.port);
  const SocketAddress own =
      SocketAddress::Of(server.is_v4() ? "0.0.0.0" : "::", endpoint.local_port);
  const Descriptor probe(
      socket(server.any.sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0), "socket");
  const int on = 1;
  if (setsockopt(probe.fd(), IPPROTO_TCP, TCP_REPAIR, &on, sizeof on) != 0) return false;
  if (endpoint.local_port != 0 && bind(probe.fd(), &own.any, sizeof own) != 0) return false;
  if (connect(probe.fd(), &server.any, sizeof server) == 0) return false;
  // A link that is down may have taken the route along. The policy applies once it is back.
  if (errno == ENETUNREACH || errno == EHOSTUNREACH) return !HasExemptInterface();
  return errno == EPERM;
}

}  // namespace

Blocks::Blocks() {
  const int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_NONBLOCK | SOCK_CLOEXEC, NETLINK_XFRM);
  if (fd >= 0) {
    netlink_.emplace(fd, "socket");
  } else {
    Log("cannot hold writes back, because the kernel has no module xfrm_user");
  }
}

// The kernel answers within the call that sends the request.
template <typename Body>
int Blocks::Ask(uint16_t type, const Body& body) {
  if (!netlink_) return EPROTONOSUPPORT;
  const struct {
    nlmsghdr header;
    Body body;
  } request{{sizeof request, type, NLM_F_REQUEST | NLM_F_ACK, 0, 0}, body};
  struct {
    nlmsghdr header;
    nlmsgerr body;
  } answer{};
  if (send(netlink_->fd(), &request, sizeof request, 0) < 0) return errno;
  if (recv(netlink_->fd(), &answer, sizeof answer, 0) < 0) return errno;
  return answer.header.nlmsg_type == NLMSG_ERROR ? -answer.body.error : EPROTO;
}

void Blocks::KeepOnly(const Endpoints& wanted) {
  for (const Endpoint& endpoint : Endpoints(installed_)) {
    if (wanted.count(endpoint) > 0) continue;
    proven_.erase(endpoint);
    const xfrm_userpolicy_id policy{SelectorOf(endpoint), 0, XFRM_POLICY_OUT};
    const int error = Ask(XFRM_MSG_DELPOLICY, policy);
    if (error == 0 || error == ENOENT) installed_.erase(endpoint);
  }
}

void Blocks::Enforce(const Endpoints& wanted) {
  for (const Endpoint& endpoint : wanted) {
    const bool was_proven = proven_.erase(endpoint) > 0;
    LogFailure([&] {
      const int error = Ask(XFRM_MSG_NEWPOLICY, PolicyFor(endpoint));
      if (error != 0 && error != EEXIST) return;
      if (error == 0 && was_proven) Log("blocking " + endpoint.address + " again: it was lifted");
      if (error == 0) installed_.insert(endpoint);
      if (IsRefused(endpoint)) proven_.insert(endpoint);
    });
  }
}

bool Blocks::Covers(const Endpoints& endpoints) const {
  return !endpoints.empty() &&
         std::includes(proven_.begin(), proven_.end(), endpoints.begin(), endpoints.end());
}

}  // namespace dwcp
