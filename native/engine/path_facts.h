// The kernel's figures for the path to the peer, summed over some of a link's streams.
#pragma once
#include <cstdint>

namespace dwcp {

struct PathFacts {
  uint32_t streams = 0;  // the number of streams sampled
  uint64_t rtt_us = 0;   // the smallest of their smoothed round trips
  uint64_t rtt_min_us = 0;
  uint64_t rtt_var_us = 0;
  // Totals since each stream was opened. `busy_us` is the time with data to send, and `held_us` is
  // the part of it limited by the receive window or the send buffer rather than by the network.
  uint64_t segments_sent = 0, segments_resent = 0;
  uint64_t busy_us = 0, held_us = 0;

  // Samples one more stream. A descriptor that is no TCP socket is left out.
  void Add(int fd);
};

}  // namespace dwcp
