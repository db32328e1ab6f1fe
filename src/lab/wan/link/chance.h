// Seeded randomness for a link: with the same seed and traffic, the same packets are lost.
#pragma once

#include <algorithm>
#include <cmath>
#include <cstdint>

#include "shape.h"

namespace dwcp::lab {

/** SplitMix64: small, fast, and good enough for simulating packet loss. */
class Chance {
 public:
  explicit Chance(uint64_t seed) : state_(seed) {}

  /** Uniform in [0, 1). */
  double Draw() {
    uint64_t z = state_ += 0x9e3779b97f4a7c15;
    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9;
    z = (z ^ (z >> 27)) * 0x94d049bb133111eb;
    return double((z ^ (z >> 31)) >> 11) * 0x1p-53;
  }

 private:
  uint64_t state_;
};

/**
 * Gilbert-Elliott loss: packets are lost only in a bad state, which begins and ends at random.
 * `burst_packets` is the state's mean length, and the loss rate sets its frequency. The process
 * also advances during pauses, so a late retransmission does not meet the same burst.
 */
class LossProcess {
 public:
  explicit LossProcess(uint64_t seed) : chance_(seed) {}

  void Reshape(const Shape& shape) {
    const double loss = shape.loss_percent / 100;
    is_bursty_ = shape.burst_packets > 1 && loss > 0;
    loss_when_bad_ = is_bursty_ ? shape.bad_loss_percent / 100 : loss;
    if (!is_bursty_) return;
    bad_share_ = loss / loss_when_bad_;
    // A step leaves the bad state with probability 1 / burst. The probability of entering it
    // follows from `bad_share_`.
    memory_ = 1 - 1 / shape.burst_packets / (1 - bad_share_);
  }

  /** `steps` is the time since the last packet, in units of one full packet's transmission time. */
  bool IsLost(double steps) {
    if (!is_bursty_) return loss_when_bad_ > 0 && chance_.Draw() < loss_when_bad_;
    const double kept = steps <= 1 ? memory_ : std::pow(std::max(memory_, 0.0), steps);
    is_bad_ = chance_.Draw() < bad_share_ + kept * ((is_bad_ ? 1 : 0) - bad_share_);
    return is_bad_ && chance_.Draw() < loss_when_bad_;
  }

 private:
  Chance chance_;
  bool is_bursty_ = false;
  bool is_bad_ = false;
  double loss_when_bad_ = 0;
  double bad_share_ = 0;
  double memory_ = 0;
};

}  // namespace dwcp::lab
