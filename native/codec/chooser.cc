#include "codec/chooser.h"

#include <algorithm>
#include <cmath>

namespace dwcp {
namespace {

// The typical speed (bytes per second on one core) and compression ratio of each codec in
// kCodecLadder, as measured by `dwcp bench encoding` on memory images.
struct CodecProfile {
  double rate, ratio;
};
constexpr std::array<CodecProfile, kCodecLadder.size()> kTypicalProfiles = {{{3000e6, 1.0},
                                                                             {900e6, 2.05},
                                                                             {550e6, 2.65},
                                                                             {430e6, 2.74},
                                                                             {320e6, 2.8},
                                                                             {150e6, 2.9},
                                                                             {85e6, 2.97},
                                                                             {40e6, 3.0}}};
constexpr size_t kLz4Step = 1, kZstdStep = 2, kThoroughStep = 4;
// The estimates start from the typical figures above, which count as if they had been measured on
// this many bytes. Real measurements soon outweigh them.
constexpr double kUsualBytes = 1 << 20;
// Smoothing factors for the moving averages of codec speed and ratio: one for each ordinary chunk,
// and one for each trial, in which two codecs compress the same chunk. They are small because
// chunks vary widely: some compress to a tenth, and others not at all.
constexpr double kChunkWeight = 1.0 / 16, kTrialWeight = 1.0 / 8;
// A comparison of two codecs is ignored if either saves less than this fraction of the bytes.
constexpr double kGainMin = 0.02;
constexpr double kGainMax = 0.99;
// How many chunks pass between two trials, in which a chunk is also compressed with the next weaker
// or stronger codec for comparison. Incompressible data gets trials more often: they are cheap on
// such data, and soon show when it becomes compressible again.
constexpr uint32_t kTrialEvery = 32, kTrialEveryIncompressible = 4;
// Assume that encoder threads get at most this fraction of a CPU each, since VMs need CPU too.
constexpr double kPlanned = 0.85;
// The smoothing factor for the measured fraction of a CPU that encoder threads get. It averages
// over many chunks, because a scheduler time slice is longer than the encoding of one chunk.
constexpr double kShareWeight = 1.0 / 64;
// Caps on the time recorded for one chunk, so that a brief stall of the machine does not skew the
// estimates. The first is in microseconds, and the second is a multiple of the expected CPU time.
constexpr double kTurnUsMax = 100e3, kWorkFactorMax = 4;
// While the link is not saturated, its true capacity is unknown. The estimate is then raised by
// kStarvedGrowth per interval, but only if the link carried kEstimateFractionMin of the estimate or
// kOutputFractionMin of what the encoder threads can produce.
constexpr double kStarvedGrowth = 1.02, kEstimateFractionMin = 0.95, kOutputFractionMin = 0.8;
constexpr double kWireWeight = 0.2;
// How far one chunk moves the choice, in steps of the ladder.
constexpr double kBiasStep = 1.0 / 8, kBiasMax = 2;
// A wire that carries less than this share of its known rate does not limit the transfer.
constexpr double kBusyShare = 0.75;
// A codec is affordable while the backlog keeps the wire busy for as long as this many chunks take.
constexpr double kReserveChunks = 4;
// Below this rate, the backlog does not bound the choice of a codec.
constexpr double kSlowLinkRate = 20e6;
constexpr double kAlwaysCompressedBelow = kTypicalProfiles[kLz4Step].rate / 2;
// One thread of zstd can fill a link below this rate.
constexpr double kZstdOutputRate =
    kTypicalProfiles[kZstdStep].rate / kTypicalProfiles[kZstdStep].ratio;
// The cap on the estimated link rate, in bytes per second. Compression never pays on a faster link.
constexpr double kWireMax = 20e9;

size_t StepOf(const CodecChoice& choice) {
  const auto found = std::find(kCodecLadder.begin(), kCodecLadder.end(), choice);
  return static_cast<size_t>(found - kCodecLadder.begin());
}

}  // namespace

void CodecChooser::Sum::Add(const Sum& now, double weight) {
  raw += now.raw - weight * raw;
  saved += now.saved - weight * saved;
  us += now.us - weight * us;
}

CodecChooser::CodecChooser(uint32_t workers) : workers_(workers) {
  const auto usual = [](size_t step) -> Sum {
    const CodecProfile& figures = kTypicalProfiles[step];
    return {kUsualBytes, kUsualBytes * (1 - 1 / figures.ratio), kUsualBytes * 1e6 / figures.rate};
  };
  recent_ = usual(kLz4Step);
  for (size_t step = kLz4Step; step + 1 < pairs_.size(); step++) {
    pairs_[step] = {usual(step), usual(step + 1)};
  }
}

void CodecChooser::SetPolicy(const CodecPolicy& policy) {
  policy_ = policy;
  is_wire_busy_ = true;
  if (policy.wire_bytes_per_sec == 0) return;
  wire_rate_ = std::min(static_cast<double>(policy.wire_bytes_per_sec), kWireMax);
  // The network may be slower than a bandwidth limit, so the first measurement replaces this rate.
  wire_measured_ = false;
}

double CodecChooser::CpuShare() const { return std::min(kPlanned, cpu_us_ / took_us_); }

CodecChooser::Sum CodecChooser::PredictForCodec(Sum sum, size_t from, size_t to) const {
  for (; from < to; from++) {
    sum.saved *= pairs_[from].upper.saved / pairs_[from].lower.saved;
    sum.us *= pairs_[from].upper.us / pairs_[from].lower.us;
  }
  for (; from > to; from--) {
    sum.saved *= pairs_[from - 1].lower.saved / pairs_[from - 1].upper.saved;
    sum.us *= pairs_[from - 1].lower.us / pairs_[from - 1].upper.us;
  }
  return sum;
}

CodecChooser::Estimate CodecChooser::Of(size_t step) const {
  if (step < kLz4Step) return {kTypicalProfiles[step].rate, 1};
  const Sum sum = PredictForCodec(recent_, kLz4Step, step);
  return {sum.raw * 1e6 / sum.us, 1 / (1 - std::min(kGainMax, sum.saved / sum.raw))};
}

size_t CodecChooser::BestStep() const {
  size_t best = 0;
  double most = 0;
  const double workers = workers_ * CpuShare();
  for (size_t step = 0; step < kCodecLadder.size(); step++) {
    const Estimate figures = Of(step);
    const double through = std::min(workers * figures.rate, wire_rate_ * figures.ratio);
    // Codecs come in order of rising CPU cost. Take a costlier one only for over 1 % more
    // throughput.
    if (through <= most * 1.01) continue;
    most = through;
    best = step;
  }
  // A codec's measured time includes building the chunk, which sending it uncompressed takes too.
  // So on a busy host even LZ4 can look slower than a slow wire, although it adds little.
  const bool is_known_slow = policy_.wire_bytes_per_sec > 0 && wire_rate_ < kAlwaysCompressedBelow;
  return is_known_slow ? std::max(best, kLz4Step) : best;
}

CodecChoice CodecChooser::Best() const {
  if (policy_.kind == CodecPolicy::Kind::kRaw) return kCodecLadder[0];
  if (policy_.kind == CodecPolicy::Kind::kFixed) return policy_.fixed;
  return kCodecLadder[BestStep()];
}

Codec CodecChooser::ForByteStream() const {
  if (policy_.kind != CodecPolicy::Kind::kAdaptive) return Best().codec;
  return wire_rate_ < kZstdOutputRate ? Codec::kZstd : Codec::kLz4;
}

// The estimates are averages, and cannot know what else needs the processors. The queue shows that
// at once. The best rate usually lies between two codecs, and alternating mixes them.
void CodecChooser::AdjustBias(bool is_link_full) {
  // A slow receiver fills the queue too, and no codec helps against that.
  const bool is_wire_full = is_link_full && is_wire_busy_;
  const size_t best = BestStep();
  if (best < kLz4Step) return;
  // Where there is time for a thorough codec, the link waits for something else, such as storage.
  // LZ4 would then add half again to the bytes, and gain little.
  const size_t least = best >= kThoroughStep ? kZstdStep : kLz4Step;
  // The steps above the thorough one cost several times as much, for a few percent.
  const double most = best < kThoroughStep ? kBiasMax : 1;
  bias_ = std::clamp(bias_ + (is_wire_full ? kBiasStep : -kBiasStep),
                     -static_cast<double>(best - least), most);
}

size_t CodecChooser::BiasedStep() const {
  const size_t best = BestStep();
  if (best < kLz4Step) return best;
  const double step = std::round(static_cast<double>(best) + bias_);
  return static_cast<size_t>(std::clamp<double>(step, kLz4Step, kCodecLadder.size() - 1));
}

// A thorough codec saves a few percent of a chunk's time on the wire. That is lost many times over
// if the wire runs dry meanwhile, as it would at the start of every round. So the backlog bounds
// the choice, from below too: LZ4 adds a third to the bytes, and pays only if the wire needs them.
size_t CodecChooser::StepInTime(size_t step, uint64_t backlog_bytes) const {
  if (wire_rate_ < kSlowLinkRate) return step;
  const double backlog_sec = static_cast<double>(backlog_bytes) / wire_rate_;
  const auto is_affordable = [&](size_t each) {
    return kReserveChunks * kUsualBytes / (Of(each).rate * CpuShare()) <= backlog_sec;
  };
  while (step > kZstdStep && !is_affordable(step)) step--;
  return step == kLz4Step && is_wire_busy_ && is_affordable(kZstdStep) ? kZstdStep : step;
}

CodecTrial CodecChooser::Next(std::optional<uint64_t> backlog_bytes) {
  if (policy_.kind != CodecPolicy::Kind::kAdaptive) return {Best(), {}};
  const size_t best = backlog_bytes ? StepInTime(BiasedStep(), *backlog_bytes) : BiasedStep();
  const bool is_incompressible = Of(kZstdStep).ratio < 1 + kGainMin;
  const uint32_t every = is_incompressible ? kTrialEveryIncompressible : kTrialEvery;
  if (++turns_ % every != 0) return {kCodecLadder[best], {}};
  // While sending uncompressed is best, no codec gets measured, so compress an occasional chunk as
  // a probe. Use zstd, because LZ4 saves nothing on some content that zstd can compress.
  if (best < kLz4Step) return {kCodecLadder[kZstdStep], {}};
  const bool up = best == kLz4Step || (turns_ / every % 2 == 0 && best + 1 < kCodecLadder.size());
  return {kCodecLadder[best], kCodecLadder[up ? best + 1 : best - 1]};
}

void CodecChooser::Encoded(const CodecTrial& trial, const CodecCost& cost,
                           const CodecCost& rival_cost, uint64_t took_us) {
  const bool is_trial = rival_cost.raw_bytes > 0;
  if (!is_trial) {
    const auto worked_us = static_cast<double>(cost.cpu_us);
    const double waited_us = std::max(0.0, static_cast<double>(took_us) - worked_us);
    const double cpu_us = std::min(kTurnUsMax, worked_us);
    cpu_us_ += cpu_us - kShareWeight * cpu_us_;
    took_us_ += cpu_us + std::min(kTurnUsMax, waited_us) - kShareWeight * took_us_;
  }
  const size_t step = StepOf(trial.choice), rival = StepOf(trial.rival);
  if (step < kLz4Step || step == kCodecLadder.size() || cost.raw_bytes == 0) return;
  const auto sum = [this](const CodecCost& of, size_t by) -> Sum {
    const auto raw = static_cast<double>(of.raw_bytes);
    const auto saved = static_cast<double>(of.raw_bytes - std::min(of.raw_bytes, of.encoded_bytes));
    const double most_us = kWorkFactorMax * raw * 1e6 / Of(by).rate;
    return {raw, saved, std::clamp(static_cast<double>(of.cpu_us), 1.0, std::max(1.0, most_us))};
  };
  const Sum now = sum(cost, step);
  if (is_trial) {
    Sum lower = now, upper = sum(rival_cost, rival);
    if (rival < step) std::swap(lower, upper);
    if (std::min(lower.saved, upper.saved) > kGainMin * lower.raw) {
      Pair& pair = pairs_[std::min(step, rival)];
      pair.lower.Add(lower, kTrialWeight);
      pair.upper.Add(upper, kTrialWeight);
    }
  }
  recent_.Add(PredictForCodec(now, step, kLz4Step), kChunkWeight);
}

void CodecChooser::Acknowledged(uint64_t bytes, uint64_t took_us, bool starved) {
  if (took_us == 0) return;
  const double rate = static_cast<double>(bytes) * 1e6 / static_cast<double>(took_us);
  is_wire_busy_ = rate >= kBusyShare * static_cast<double>(policy_.wire_bytes_per_sec);
  if (starved) {
    // The link was not saturated, so `rate` is only a lower bound of its capacity. Raise the
    // estimate a little, unless there was little to send. A saturated interval will correct it.
    const Estimate best = Of(BestStep());
    const double made = workers_ * CpuShare() * best.rate / best.ratio;
    if (rate < std::min(wire_rate_ * kEstimateFractionMin, made * kOutputFractionMin)) return;
    const double grown = std::min(wire_rate_ * kStarvedGrowth, kWireMax);
    // Move only part of the way towards `rate`: acknowledgements come in bursts, so one fast
    // interval does not prove that the link is faster.
    wire_rate_ = std::max(grown, wire_rate_ + kWireWeight * (rate - wire_rate_));
    return;
  }
  // Do not take 0 as the first measured link rate: every codec would then be rated at 0 throughput.
  if (bytes == 0 && !wire_measured_) return;
  wire_rate_ = wire_measured_ ? wire_rate_ + kWireWeight * (rate - wire_rate_) : rate;
  wire_measured_ = true;
}

}  // namespace dwcp
