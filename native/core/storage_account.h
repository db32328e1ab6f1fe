// Decides whether a transfer may use shared storage, by comparing its progress with what the link
// alone achieves. So the cause of a loss does not matter: references that wait for a slow disk, or
// indexing that shares the network with the link. It reads no clock.
//
// A loss pauses the use of storage, which measures the link alone for longer. All time is judged
// again by that better figure, so a wrong first estimate corrects itself.
#pragma once
#include <algorithm>
#include <cstdint>

namespace dwcp {

class StorageAccount {
 public:
  // False until the link's own rate is known.
  bool allows() const {
    if (!is_measured_) return false;
    // Both sums lack the chunk that is on its way. Storage can only hold the link back, so a higher
    // rate beside it is the link's own too.
    const double rate =
        std::max((without_storage_.wire_bytes + chunk_bytes_) / without_storage_.us,
                 with_storage_.wire_bytes / std::max(with_storage_.us, without_storage_.us));
    const double link_only_us = (with_storage_.wire_bytes + chunk_bytes_ + saved_bytes_) / rate;
    const double tolerated_us = kAdvanceUs + kTolerance * (without_storage_.us + with_storage_.us);
    return rate < kFastRate && with_storage_.us - link_only_us < tolerated_us;
  }

  void Acknowledged(uint64_t wire_bytes) {
    // The first chunk only starts the clock: the wait for it says nothing about the link's rate.
    if (chunk_bytes_ > 0) unattributed_bytes_ += static_cast<double>(wire_bytes);
    chunk_bytes_ = std::max(chunk_bytes_, static_cast<double>(wire_bytes));
  }
  // Records bytes that references kept off the wire. A refusal takes them back.
  void Saved(double bytes) { saved_bytes_ += bytes; }
  // Records time in which the transfer had pages to send.
  void Elapsed(uint64_t us, bool used_storage) {
    if (chunk_bytes_ == 0) return;
    Sum& sum = used_storage ? with_storage_ : without_storage_;
    sum.us += static_cast<double>(us);
    sum.wire_bytes += unattributed_bytes_;
    unattributed_bytes_ = 0;
    const bool has_few = without_storage_.wire_bytes < kChunksMin * chunk_bytes_;
    is_measured_ |= without_storage_.wire_bytes > 0 &&
                    without_storage_.us >= (has_few ? kMeasureUsMax : kMeasureUs);
  }

 private:
  // In bytes per microsecond: 2 Gbit/s. With compression, such a link outruns most storage.
  static constexpr double kFastRate = 250;
  // Acknowledgements come in bursts, so the first measurement needs several.
  static constexpr double kMeasureUs = 200e3, kMeasureUsMax = 2e6, kChunksMin = 4;
  // The share of the time that storage may lose, and an advance with which to begin.
  static constexpr double kTolerance = 1.0 / 20, kAdvanceUs = 100e3;

  struct Sum {
    double us = 0, wire_bytes = 0;
  };
  Sum without_storage_, with_storage_;
  double saved_bytes_ = 0, unattributed_bytes_ = 0;
  double chunk_bytes_ = 0;  // the largest so far
  bool is_measured_ = false;
};

}  // namespace dwcp
