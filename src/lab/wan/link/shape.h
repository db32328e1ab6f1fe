// A link's rate, delay, loss and queue. Arguments and commands share the text form `key=value`.
#pragma once

#include <cstdint>
#include <string>

namespace dwcp::lab {

struct Shape {
  /** The rate of IP packets, headers included. 0 is unlimited. */
  uint64_t rate_bits_per_sec = 0;
  /** A packet waits half the round trip in each direction. */
  double round_trip_ms = 0;
  /** The most extra round-trip delay, uniformly distributed. Each direction gets half. */
  double jitter_ms = 0;
  /** The long-run loss rate in each direction. */
  double loss_percent = 0;
  /** The mean length of a loss burst in packets. 1 means independent losses. */
  double burst_packets = 1;
  /** Share of packets lost while in the bad state. */
  double bad_loss_percent = 100;
  /** The queue limit of one direction. Packets beyond the limit are dropped. */
  uint64_t queue_bytes = 1 << 20;
  /** Whether jitter lets packets overtake. */
  bool reorder = false;
  /** Everything sent is lost. */
  bool cut = false;
};

/** Applies `key=value` to `shape`. Returns an error message, or an empty string on success. */
std::string SetKey(const std::string& text, Shape* shape);

/** An error message when individually valid keys conflict, else an empty string. */
std::string Contradiction(const Shape& shape);

}  // namespace dwcp::lab
