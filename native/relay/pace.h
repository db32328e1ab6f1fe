// Sizes a connection's window and chooses its compression. QEMU treats whatever the relay has read
// as delivered, so every byte in flight beyond what fills the path adds to the downtime.
#pragma once
#include <algorithm>
#include <cstdint>

#include "codec/chooser.h"

namespace dwcp::relay {

enum class Traffic {
  kUrgent,  // these bytes may add to the downtime
  kBulk,    // a disk's first copy, or most of memory's first round
  kBraked,  // urgent, and throttled, so the rate says nothing about the path
};

class Pace {
 public:
  CodecChooser& chooser() { return chooser_; }
  void SetTraffic(Traffic traffic) { traffic_ = traffic; }
  // The mean rate, since deliveries come in bursts. The window is sized from the peak rate instead.
  double link_bytes_per_us() const { return AtLeastMin(mean_bytes_per_us_); }
  // The window, in bytes after compression.
  double window_bytes() const {
    const double bulk_bytes = traffic_ == Traffic::kBulk ? link_bytes_per_us() * kBulkSlackUs : 0;
    return AtLeastMin(bytes_per_us_) * span_us() + bulk_bytes;
  }

  // Records a delivered batch. `was_full` means that the window was limiting the sender.
  void Delivered(uint64_t wire_bytes, uint64_t sent_us, uint64_t now_us, bool was_full) {
    round_trip_us_ = std::min(round_trip_us_, static_cast<double>(now_us - sent_us));
    if (interval_.began_us == 0 || traffic_ == Traffic::kBraked) interval_ = {now_us, 0, 0, 0};
    interval_.bytes += wire_bytes;
    interval_.batches++;
    interval_.full_batches += was_full;
    const uint64_t took_us = now_us - interval_.began_us;
    if (took_us < std::max(kIntervalUs, 2 * round_trip_us_)) return;
    const double rate = static_cast<double>(interval_.bytes) / static_cast<double>(took_us);
    const bool grows = rate > bytes_per_us_ * kGrowth;
    const bool starved = interval_.full_batches * 4 < interval_.batches;
    chooser_.Acknowledged(kCodecHeadroom * interval_.bytes, took_us, grows || starved);
    bytes_per_us_ = std::max(rate, bytes_per_us_ * kRateDecay);
    mean_bytes_per_us_ += kMeanWeight * (rate - mean_bytes_per_us_);
    interval_ = {now_us, 0, 0, 0};
  }

 private:
  double span_us() const { return kRoundTrips * round_trip_us_ + kSlackUs; }
  double AtLeastMin(double rate) const { return std::max(rate, kWindowBytesMin / span_us()); }

  static constexpr double kWindowBytesMin = 512 * 1024;
  // The window holds this many round trips of data: one to fill the path, one for the delay that a
  // lost packet causes, and one so that the rate can grow.
  static constexpr double kRoundTrips = 3;
  // Extra window to cover scheduling delays of the threads on both hosts.
  static constexpr double kSlackUs = 20e3, kBulkSlackUs = 200e3;
  // A codec must be this many times faster than the link needs. One thread both compresses and
  // sends, so a codec that only just keeps up would lower the measured link rate, which would in
  // turn select an even slower codec.
  static constexpr uint64_t kCodecHeadroom = 2;
  static constexpr double kIntervalUs = 200e3;
  static constexpr double kGrowth = 1.25;
  // The peak rate decays slowly, because a pause in the input does not mean a slower path.
  static constexpr double kRateDecay = 0.9;
  static constexpr double kMeanWeight = 0.2;

  CodecChooser chooser_{1};
  double round_trip_us_ = 1e6;  // the shortest so far
  double bytes_per_us_ = 0, mean_bytes_per_us_ = 0;
  Traffic traffic_ = Traffic::kUrgent;
  struct {
    uint64_t began_us, bytes, batches, full_batches;
  } interval_{};
};

}  // namespace dwcp::relay
