// Lists this machine's RDMA devices. Available in every build, even without the verbs headers.
#pragma once
#include <cstdint>
#include <string>
#include <vector>

namespace dwcp {

struct RdmaPort {
  std::string device;
  int port = 0;
  std::string state;                   // active, down, ...
  std::vector<std::string> addresses;  // IP addresses, as rdma_cm takes them
};

// Returns no ports and sets `why` if RDMA is unavailable.
std::vector<RdmaPort> ListRdmaPorts(std::string* why);

}  // namespace dwcp
