// Socket options and addresses.
#pragma once
#include <arpa/inet.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include <stdexcept>
#include <string>

namespace dwcp {

template <typename Value>
Value SocketOption(int socket, int name, int level = SOL_SOCKET) {
  Value value{};
  socklen_t size = sizeof value;
  getsockopt(socket, level, name, &value, &size);
  return value;
}

// An IPv4 or IPv6 address, with a port.
union SocketAddress {
  sockaddr_in6 v6{};
  sockaddr_in v4;
  sockaddr any;

  // Throws unless `text` is a numeric address.
  static SocketAddress Of(const std::string& text, uint16_t port) {
    SocketAddress address;
    if (inet_pton(AF_INET, text.c_str(), &address.v4.sin_addr) == 1) {
      address.v4.sin_family = AF_INET;
    } else if (inet_pton(AF_INET6, text.c_str(), &address.v6.sin6_addr) == 1) {
      address.v6.sin6_family = AF_INET6;
    } else {
      throw std::runtime_error('"' + text + "\" is no IP address");
    }
    // Both families have their port in the same place.
    address.v4.sin_port = htons(port);
    return address;
  }

  bool is_v4() const { return any.sa_family == AF_INET; }
  uint16_t port() const { return ntohs(v4.sin_port); }

  // An IPv4 address that is mapped into IPv6 comes out as IPv4, which is what its packets are.
  std::string text() const {
    char text[INET6_ADDRSTRLEN] = "";
    if (is_v4()) {
      inet_ntop(AF_INET, &v4.sin_addr, text, sizeof text);
    } else if (IN6_IS_ADDR_V4MAPPED(&v6.sin6_addr)) {
      inet_ntop(AF_INET, &v6.sin6_addr.s6_addr[12], text, sizeof text);
    } else {
      inet_ntop(AF_INET6, &v6.sin6_addr, text, sizeof text);
    }
    return text;
  }
};

}  // namespace dwcp
