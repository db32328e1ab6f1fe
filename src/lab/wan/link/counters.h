// The counters of one direction. Only the wire's thread writes them, and any thread may read.
#pragma once

#include <atomic>
#include <cstdint>

namespace dwcp::lab {

class Counter {
 public:
  uint64_t Get() const { return value_.load(std::memory_order_relaxed); }
  void Set(uint64_t value) { value_.store(value, std::memory_order_relaxed); }
  void Add(uint64_t more) { Set(Get() + more); }
  void AtLeast(uint64_t value) {
    if (value > Get()) Set(value);
  }

 private:
  std::atomic<uint64_t> value_{0};
};

/**
 * Every received packet is either delivered, still in flight, or counted by one of the drop
 * counters.
 */
struct Counters {
  Counter packets;
  Counter bytes;
  Counter delivered_packets;
  Counter delivered_bytes;
  /** Random losses, and the number of runs of consecutive losses. */
  Counter lost_packets;
  Counter lost_runs;
  Counter queue_drops;
  Counter cut_drops;
  /** Packets dropped because all slots were in use: the emulator is too small for the shape. */
  Counter overruns;
  /** Packets that the receiving host's kernel rejected. */
  Counter refused;
  Counter largest_packet_bytes;
  Counter queue_bytes;
  Counter queue_bytes_max;
  /** The delivery delay beyond each packet's due time. */
  Counter late_us_sum;
  Counter late_us_max;
};

}  // namespace dwcp::lab
