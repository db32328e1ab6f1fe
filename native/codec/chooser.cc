#include "codec/chooser.h"

#include <algorithm>
#include <cmath>
#include <vector>

#include "codec/chain.h"

namespace dwcp {
namespace {

// A codec with its typical speed (bytes per second on one core) and compression ratio, as measured
// by `dwcp bench encoding` on memory images.
struct Step {
  CodecChoice choice;
  double rate, ratio;
};
constexpr Step kNone = {{Codec::kNone, 0}, 3000e6, 1.0};
constexpr Step kLz4 = {{Codec::kLz4, 1}, 900e6, 2.05};
constexpr Step kZstd1 = {{Codec::kZstd, 1}, 550e6, 2.65};
constexpr Step kZstd2 = {{Codec::kZstd, 2}, 430e6, 2.74};
constexpr Step kZstd3 = {{Codec::kZstd, 3}, 320e6, 2.8};
constexpr Step kZstd6 = {{Codec::kZstd, 6}, 150e6, 2.9};
constexpr Step kZstd9 = {{Codec::kZstd, 9}, 85e6, 2.97};
constexpr Step kZstd12 = {{Codec::kZstd, 12}, 40e6, 3.0};
constexpr Step kQuickChain = {{Codec::kChain, kQuickChainLevel}, 170e6, 3.3};
constexpr Step kThoroughChain = {{Codec::kChain, kThoroughChainLevel}, 65e6, 3.6};

// The codecs in order of rising cost.
const std::vector<Step>& LadderOf(const CodecPolicy& policy) {
  // Never destroyed, because encoders may still run while the process exits.
  static const auto& chained =
      *new std::vector{kNone, kLz4, kZstd1, kZstd2, kZstd3, kQuickChain, kThoroughChain};
  static const auto& unchained =
      *new std::vector{kNone, kLz4, kZstd1, kZstd2, kZstd3, kZstd6, kZstd9, kZstd12};
  return policy.peer_reads_chains ? chained : unchained;
}
constexpr size_t kLz4Step = 1, kZstdStep = 2, kThoroughStep = 4;

constexpr double kUsualBytes = 1 << 20;
// The smoothing factor for the moving averages of speed and ratio. It is small because chunks vary
// widely: some compress to a tenth, and others not at all.
constexpr double kChunkWeight = 1.0 / 16;
// Data with a lower ratio counts as incompressible.
constexpr double kRatioMin = 1.02;
constexpr double kRatioMax = 100;
// How many chunks pass between two probes with zstd, while it is not in use. Incompressible data
// gets them more often: they are cheap on such data, and soon show when it becomes compressible.
constexpr uint32_t kProbeEvery = 32, kProbeEveryIncompressible = 4;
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
// Below this rate, the backlog lasts long enough to decide the codec by itself.
constexpr double kSlowLinkRate = 20e6;
// Building a chunk takes about as long as compressing it.
constexpr double kTypicalChunkRate = kLz4.rate / 2;
// One thread of zstd can fill a link below this rate.
constexpr double kZstdOutputRate = kZstd1.rate / kZstd1.ratio;
// The cap on the estimated link rate, in bytes per second. Compression never pays on a faster link.
constexpr double kWireMax = 20e9;

// Predicts the ratio of codec `to` on data for which `from` had `ratio`. What one codec cannot
// compress stays so, and the more it gains, the more the codecs differ.
double PredictRatio(double ratio, const Step& from, const Step& to) {
  return std::pow(ratio, std::log(to.ratio) / std::log(from.ratio));
}

}  // namespace

CodecChooser::Recent::Recent()
    : raw_bytes(kUsualBytes),
      encoded_bytes(kUsualBytes / kLz4.ratio),
      cpu_us(kUsualBytes * 1e6 / kLz4.rate) {}

void CodecChooser::SetPolicy(const CodecPolicy& policy) {
  policy_ = policy;
  is_wire_busy_ = true;
  if (policy.wire_bytes_per_sec == 0) return;
  wire_rate_ = std::min(static_cast<double>(policy.wire_bytes_per_sec), kWireMax);
  // The network may be slower than a bandwidth limit, so the first measurement replaces this rate.
  wire_measured_ = false;
}

double CodecChooser::CpuShare() const { return std::min(kPlanned, cpu_us_ / took_us_); }

CodecChooser::Estimate CodecChooser::Of(size_t step) const {
  if (step < kLz4Step) return {kNone.rate, 1};
  const Step& typical = LadderOf(policy_)[step];
  const double ratio = PredictRatio(recent_.raw_bytes / recent_.encoded_bytes, kLz4, typical);
  const double lz4_rate = recent_.raw_bytes * 1e6 / recent_.cpu_us;
  return {lz4_rate * typical.rate / kLz4.rate, std::min(ratio, kRatioMax)};
}

// On a wire that one core's LZ4 cannot fill, uncompressed chunks take turns with compressed ones.
size_t CodecChooser::CheapestStep() const {
  const auto measured = static_cast<double>(policy_.lz4_bytes_per_sec);
  return wire_rate_ > (measured > 0 ? measured : kTypicalChunkRate) ? 0 : kLz4Step;
}

size_t CodecChooser::BestStep() const {
  size_t best = 0;
  double most = 0;
  const std::vector<Step>& ladder = LadderOf(policy_);
  for (size_t step = 0; step < ladder.size(); step++) {
    const bool is_chain = ladder[step].choice.codec == Codec::kChain;
    const double workers = std::min<uint32_t>(workers_, is_chain ? kChainsMax : ~0u) * CpuShare();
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
  const bool is_wire_known = policy_.wire_bytes_per_sec > 0;
  return is_wire_known ? std::max(best, CheapestStep()) : best;
}

CodecChoice CodecChooser::Best() const {
  if (policy_.kind == CodecPolicy::Kind::kRaw) return kNone.choice;
  if (policy_.kind == CodecPolicy::Kind::kFixed) return policy_.fixed;
  return LadderOf(policy_)[BestStep()].choice;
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
  if (best < CheapestStep()) return;
  // Where there is time for a thorough codec, the link waits for something else, such as storage.
  // LZ4 would then add half again to the bytes, and gain little.
  const size_t least = best >= kThoroughStep ? kZstdStep : CheapestStep();
  // The steps above the thorough one each cost about twice as much.
  const double most = best < kThoroughStep ? kBiasMax : 1;
  bias_ = std::clamp(bias_ + (is_wire_full ? kBiasStep : -kBiasStep),
                     -static_cast<double>(best - least), most);
}

size_t CodecChooser::BiasedStep() const {
  const size_t best = BestStep(), cheapest = CheapestStep();
  if (best < cheapest) return best;
  const double step = std::round(static_cast<double>(best) + bias_);
  return static_cast<size_t>(std::clamp<double>(step, cheapest, LadderOf(policy_).size() - 1));
}

// A thorough codec saves a part of a chunk's time on the wire. That is lost many times over
// if the wire runs dry meanwhile, as it would at the start of every round. So the backlog bounds
// the choice, from below too: LZ4 adds a third to the bytes, and pays only if the wire needs them.
size_t CodecChooser::StepInTime(uint64_t backlog_bytes) const {
  const double backlog_sec = static_cast<double>(backlog_bytes) / wire_rate_;
  const auto is_affordable = [&](size_t each) {
    return kReserveChunks * kUsualBytes / (Of(each).rate * CpuShare()) <= backlog_sec;
  };
  size_t step = BiasedStep(), least = kZstdStep;
  // A slow wire's queue takes a second to fill or drain, and the bias would swing from one end of
  // the ladder to the other. The strongest affordable codec instead settles between two neighbours.
  if (const size_t best = BestStep(); wire_rate_ < kSlowLinkRate && best >= kZstdStep) {
    step = LadderOf(policy_).size() - 1;
    least = std::max(least, best - 1);
  }
  while (step > least && !is_affordable(step)) step--;
  return step == kLz4Step && is_wire_busy_ && is_affordable(kZstdStep) ? kZstdStep : step;
}

CodecChoice CodecChooser::Next(std::optional<uint64_t> backlog_bytes) {
  if (policy_.kind != CodecPolicy::Kind::kAdaptive) return Best();
  const size_t step = backlog_bytes ? StepInTime(*backlog_bytes) : BiasedStep();
  // Without compression nothing gets measured, and LZ4 saves nothing on some content that zstd can
  // compress.
  const bool is_incompressible = Of(kZstdStep).ratio < kRatioMin;
  const bool is_blind = step < (is_incompressible ? kZstdStep : kLz4Step);
  const uint32_t every = is_incompressible ? kProbeEveryIncompressible : kProbeEvery;
  return LadderOf(policy_)[++turns_ % every == 0 && is_blind ? kZstdStep : step].choice;
}

void CodecChooser::Encoded(CodecChoice choice, const CodecCost& cost, uint64_t took_us) {
  const auto worked_us = static_cast<double>(cost.cpu_us);
  const double waited_us = std::max(0.0, static_cast<double>(took_us) - worked_us);
  const double cpu_us = std::min(kTurnUsMax, worked_us);
  cpu_us_ += cpu_us - kShareWeight * cpu_us_;
  took_us_ += cpu_us + std::min(kTurnUsMax, waited_us) - kShareWeight * took_us_;

  const std::vector<Step>& ladder = LadderOf(policy_);
  const auto step = std::find_if(ladder.begin() + kLz4Step, ladder.end(),
                                 [&](const Step& each) { return each.choice == choice; });
  if (step == ladder.end() || cost.raw_bytes == 0) return;
  const auto raw_bytes = static_cast<double>(cost.raw_bytes);
  const double ratio = raw_bytes / std::clamp<double>(cost.encoded_bytes, 1, raw_bytes);
  const double most_us = kWorkFactorMax * raw_bytes * recent_.cpu_us / recent_.raw_bytes;
  const double lz4_us = std::min(std::max(1.0, worked_us) * step->rate / kLz4.rate, most_us);
  const auto add = [](double* sum, double value) { *sum += value - kChunkWeight * *sum; };
  add(&recent_.raw_bytes, raw_bytes);
  add(&recent_.encoded_bytes, raw_bytes / PredictRatio(ratio, *step, kLz4));
  add(&recent_.cpu_us, lz4_us);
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
