#include "guard/connections.h"

#include <linux/sockios.h>
#include <netinet/tcp.h>
#include <sys/ioctl.h>

#include <algorithm>

#include "guard/process.h"
#include "guard/sockets.h"
#include "guard/system.h"

namespace dwcp {
namespace {

constexpr uint32_t kRecentAnswerMs = 2'000;
// Few, because the kernel ends a connection after some unanswered ones.
constexpr int kProbes = 2;
constexpr uint64_t kProbeWaitUs = 1'000'000;
constexpr useconds_t kPollUs = 10'000;

uint16_t LocalPort(int socket) {
  SocketAddress address;
  socklen_t size = sizeof address;
  getsockname(socket, &address.any, &size);
  return address.port();
}

std::optional<Endpoint> PeerOf(int socket) {
  SocketAddress address;
  socklen_t size = sizeof address;
  if (getpeername(socket, &address.any, &size) != 0) return std::nullopt;
  return Endpoint{address.text(), address.port(), LocalPort(socket)};
}

bool HasServerAnswered(const ProcessId& id, const Output& connection) {
  bool has_answered = true;
  WithDescriptor(id, connection.fd, [&](int socket) {
    const auto info = SocketOption<tcp_info>(socket, TCP_INFO, IPPROTO_TCP);
    has_answered = info.tcpi_state != TCP_ESTABLISHED || info.tcpi_last_ack_recv < kRecentAnswerMs;
  });
  return has_answered;
}

struct Keepalive {
  int is_on = 0;
  int idle_sec = 0;
};

// Returns the previous setting. A connection that has been idle for that long is probed at once.
Keepalive SetKeepalive(const ProcessId& id, const Output& connection, Keepalive wanted) {
  Keepalive previous;
  WithDescriptor(id, connection.fd, [&](int socket) {
    previous = {SocketOption<int>(socket, SO_KEEPALIVE),
                SocketOption<int>(socket, TCP_KEEPIDLE, IPPROTO_TCP)};
    setsockopt(socket, SOL_SOCKET, SO_KEEPALIVE, &wanted.is_on, sizeof wanted.is_on);
    setsockopt(socket, IPPROTO_TCP, TCP_KEEPIDLE, &wanted.idle_sec, sizeof wanted.idle_sec);
  });
  return previous;
}

}  // namespace

std::vector<Output> FindConnections(const ProcessId& id) {
  std::vector<Output> connections;
  std::set<uint16_t> listening_ports;
  ForEachSocket(id, [&](int fd, int socket) {
    if (SocketOption<int>(socket, SO_PROTOCOL) != IPPROTO_TCP) return;
    if (SocketOption<int>(socket, SO_ACCEPTCONN)) listening_ports.insert(LocalPort(socket));
    const std::optional<Endpoint> peer = PeerOf(socket);
    if (!peer) return;
    connections.emplace_back().fd = fd;
    connections.back().peer = peer;
  });
  const auto is_accepted = [&](const Output& each) {
    return listening_ports.count(each.peer->local_port) > 0;
  };
  connections.erase(std::remove_if(connections.begin(), connections.end(), is_accepted),
                    connections.end());
  return connections;
}

bool IsDelivered(const ProcessId& id, const Output& connection) {
  bool is_delivered = HasExited(id);
  WithDescriptor(id, connection.fd, [&](int socket) {
    int bytes = 0;
    if (ioctl(socket, SIOCOUTQ, &bytes) != 0) ThrowErrno("SIOCOUTQ");
    const auto state = SocketOption<tcp_info>(socket, TCP_INFO, IPPROTO_TCP).tcpi_state;
    is_delivered = bytes == 0 || state == TCP_CLOSE;
  });
  return is_delivered;
}

void AwaitServer(const ProcessId& id, const Output& connection) {
  for (int probe = 0; probe < kProbes && !HasServerAnswered(id, connection); ++probe) {
    const Keepalive previous = SetKeepalive(id, connection, {1, 1});
    const uint64_t end_us = NowUs() + kProbeWaitUs;
    while (NowUs() < end_us && !HasServerAnswered(id, connection)) usleep(kPollUs);
    SetKeepalive(id, connection, previous);
  }
  while (!HasServerAnswered(id, connection)) usleep(kPollUs);
}

void SetDiscardOnClose(const Writer& writer, bool discards) {
  const linger option{discards, 0};
  for (const Output& output : writer.outputs) {
    if (!output.peer) continue;
    WithDescriptor(writer.id, output.fd, [&](int socket) {
      if (setsockopt(socket, SOL_SOCKET, SO_LINGER, &option, sizeof option) != 0) {
        ThrowErrno("SO_LINGER");
      }
    });
  }
}

void Disconnect(const ProcessId& id, const Output& connection) {
  WithDescriptor(id, connection.fd, [](int socket) {
    const sockaddr nowhere{AF_UNSPEC, {}};
    if (connect(socket, &nowhere, sizeof nowhere) != 0) ThrowErrno("disconnecting a socket");
  });
}

}  // namespace dwcp
