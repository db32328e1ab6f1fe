// Gives a guest's first network card an address in a /24, without any program besides init.
#pragma once

#include <arpa/inet.h>
#include <net/if.h>
#include <netinet/in.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include "guest.h"

namespace dwcp::guest {

constexpr uint64_t kDeviceWithinNs = 10'000'000'000;

inline void set_address(int fd, ifreq* request, unsigned long what, const char* address) {
  auto* in = reinterpret_cast<sockaddr_in*>(&request->ifr_addr);
  *in = {};
  in->sin_family = AF_INET;
  if (inet_pton(AF_INET, address, &in->sin_addr) != 1 || ioctl(fd, what, request) < 0) {
    give_up("address");
  }
}

inline void bring_up(const std::string& address) {
  const int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  ifreq request{};
  strcpy(request.ifr_name, "eth0");
  const uint64_t deadline_ns = now_ns() + kDeviceWithinNs;
  while (ioctl(fd, SIOCGIFFLAGS, &request) < 0) {
    if (now_ns() > deadline_ns) give_up("no eth0");
    usleep(10'000);
  }
  set_address(fd, &request, SIOCSIFADDR, address.c_str());
  set_address(fd, &request, SIOCSIFNETMASK, "255.255.255.0");
  ioctl(fd, SIOCGIFFLAGS, &request);
  request.ifr_flags |= IFF_UP;
  if (ioctl(fd, SIOCSIFFLAGS, &request) < 0) give_up("eth0 up");
  close(fd);
}

}  // namespace dwcp::guest
