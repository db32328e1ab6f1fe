// Decides whether a transfer may use shared storage, by comparing its progress with what the link
// alone achieves. So it notices references that wait for a slow disk, and indexing that shares the
// network with the link. It reads no clock.
//
// While the link waits for the encoders, it would fall behind without storage too. Storage is then
// blamed for no more than the processor time that indexing takes.
//
// A loss pauses the use of storage, which measures the link alone for longer. All time is judged
// again by that better figure, so a wrong first estimate corrects itself.
#pragma once
#include <algorithm>
#include <cstdint>
#include <utility>

namespace dwcp {

class StorageAccount {
 public:
  enum class Activity : uint8_t { kLinkAlone, kWithStorage, kWithStorageButEncodersLate };

  // False until the link's own rate is known.
  bool allows() const {
    if (!is_measured_) return false;
    const double rate = wire_bytes_per_us();
    const double lost_us = with_storage_.LostUs(rate) - chunk_bytes_ / rate +
                           std::min(encoders_late_.LostUs(rate), encoders_late_.indexing_us);
    const double tolerated_us = kAdvanceUs + kTolerance * (without_storage_.us + AllStorage().us);
    return lost_us < tolerated_us;
  }

  // What the link carries alone. Valid while storage is allowed.
  double wire_bytes_per_us() const {
    const Sum all_storage = AllStorage();
    // The sums lack the chunk that is on its way. Storage can only hold the link back, so a higher
    // rate beside it is the link's own too.
    return std::max((without_storage_.wire_bytes + chunk_bytes_) / without_storage_.us,
                    all_storage.wire_bytes / std::max(all_storage.us, without_storage_.us));
  }

  void Acknowledged(uint64_t wire_bytes) {
    // The first chunk only starts the clock: the wait for it says nothing about the link's rate.
    if (chunk_bytes_ > 0) unattributed_.wire_bytes += static_cast<double>(wire_bytes);
    chunk_bytes_ = std::max(chunk_bytes_, static_cast<double>(wire_bytes));
  }
  // Records bytes that references kept off the wire. A refusal takes them back.
  void Saved(double bytes) { unattributed_.saved_bytes += bytes; }
  // Records the time for which indexing has kept the processors from other work.
  void Indexed(uint64_t us) { unattributed_.indexing_us += static_cast<double>(us); }
  // Records time in which the transfer had pages to send.
  void Elapsed(uint64_t us, Activity activity) {
    if (chunk_bytes_ == 0) return;
    Sum& sum = activity == Activity::kLinkAlone     ? without_storage_
               : activity == Activity::kWithStorage ? with_storage_
                                                    : encoders_late_;
    unattributed_.us = static_cast<double>(us);
    sum.Add(std::exchange(unattributed_, {}));
    const bool has_few = without_storage_.wire_bytes < kChunksMin * chunk_bytes_;
    is_measured_ |= without_storage_.wire_bytes > 0 &&
                    without_storage_.us >= (has_few ? kMeasureUsMax : kMeasureUs);
  }

 private:
  // Acknowledgements come in bursts, so the first measurement needs several.
  static constexpr double kMeasureUs = 200e3, kMeasureUsMax = 2e6, kChunksMin = 4;
  // The share of the time that storage may lose, and an advance with which to begin.
  static constexpr double kTolerance = 1.0 / 20, kAdvanceUs = 100e3;

  struct Sum {
    void Add(const Sum& other) {
      us += other.us;
      wire_bytes += other.wire_bytes;
      saved_bytes += other.saved_bytes;
      indexing_us += other.indexing_us;
    }
    // Against a link of that rate that works alone. Negative for a gain.
    double LostUs(double rate) const { return us - (wire_bytes + saved_bytes) / rate; }

    double us = 0, wire_bytes = 0, saved_bytes = 0, indexing_us = 0;
  };
  Sum AllStorage() const {
    Sum sum = with_storage_;
    sum.Add(encoders_late_);
    return sum;
  }

  Sum without_storage_, with_storage_, encoders_late_, unattributed_;
  double chunk_bytes_ = 0;  // the largest so far
  bool is_measured_ = false;
};

}  // namespace dwcp
