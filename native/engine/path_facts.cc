#include "engine/path_facts.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include <algorithm>

namespace dwcp {

void PathFacts::Add(int fd) {
  tcp_info info{};
  socklen_t size = sizeof info;
  if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &size) < 0) return;
  const bool is_first = streams++ == 0;
  rtt_us = is_first ? info.tcpi_rtt : std::min<uint64_t>(rtt_us, info.tcpi_rtt);
  if (info.tcpi_min_rtt != ~0u) {
    rtt_min_us =
        rtt_min_us == 0 ? info.tcpi_min_rtt : std::min<uint64_t>(rtt_min_us, info.tcpi_min_rtt);
  }
  rtt_var_us = std::max<uint64_t>(rtt_var_us, info.tcpi_rttvar);
  segments_sent += info.tcpi_segs_out;
  segments_resent += info.tcpi_total_retrans;
  busy_us += info.tcpi_busy_time;
  held_us += info.tcpi_rwnd_limited + info.tcpi_sndbuf_limited;
}

}  // namespace dwcp
