// Chooses the compression codec that transfers the most page bytes per second, given each codec's
// CPU cost and compression ratio and the link's rate. It does no I/O and reads no clock: the caller
// supplies all measurements.
#pragma once
#include <cstdint>
#include <optional>

#include "codec/policy.h"

namespace dwcp {

class CodecChooser {
 public:
  explicit CodecChooser(uint32_t workers) : workers_(workers) {}

  void SetPolicy(const CodecPolicy& policy);
  const CodecPolicy& policy() const { return policy_; }
  // Returns the codec for the next chunk. `backlog_bytes` are encoded, and wait for the wire.
  CodecChoice Next(std::optional<uint64_t> backlog_bytes = {});
  // Says, for a chunk, whether the encoders had to wait for the link or the link has to wait for
  // them. Next is biased to stronger or cheaper codecs than Best, until neither waits.
  void AdjustBias(bool is_link_full);
  // Returns the codec with the highest estimated throughput, or the one that the policy prescribes.
  CodecChoice Best() const;
  // Returns the codec for a byte stream, whose chunks are too small to be measured.
  Codec ForByteStream() const;
  // Records a chunk that was encoded. `cost` holds CPU time and `took_us` elapsed
  // time. Their ratio over many chunks is the CPU share that encoding gets.
  void Encoded(CodecChoice choice, const CodecCost& cost, uint64_t took_us);
  // Records the bytes acknowledged in an interval. `starved` means that the link had unused
  // capacity, so the rate is only a lower bound.
  void Acknowledged(uint64_t bytes, uint64_t took_us, bool starved);

  double wire_bytes_per_sec() const { return wire_rate_; }
  // How far encoding should be ahead of the wire. Encoders share the processors with VMs, and a
  // wire that runs dry while they wait for their turn would call for a cheaper codec.
  uint64_t lead_bytes() const { return static_cast<uint64_t>(wire_rate_ * kLeadSec); }
  // Whether encoders that are this far ahead of the wire count as keeping up with it.
  bool HasLead(uint64_t ahead_bytes) const { return 2 * ahead_bytes > lead_bytes(); }

 private:
  static constexpr double kLeadSec = 0.08;

  struct Estimate {
    double rate;   // page bytes per second of processor time
    double ratio;  // page bytes per encoded byte
  };
  // The fraction of elapsed time for which the encoder threads actually get a CPU.
  double CpuShare() const;
  Estimate Of(size_t step) const;
  size_t CheapestStep() const;
  size_t BestStep() const;
  size_t BiasedStep() const;
  size_t StepInTime(uint64_t backlog_bytes) const;

  CodecPolicy policy_;
  uint32_t workers_;
  // The estimated link rate in bytes per second. Unless the policy has one, it starts low, because
  // compression is mostly enabled on slow links, and an estimate that is too low corrects itself.
  double wire_rate_ = 15e6;
  bool wire_measured_ = false;
  // Moving sums of the CPU time and the elapsed time spent on encoding. They start equal, which
  // assumes that encoder threads never wait for a CPU.
  double cpu_us_ = 100e3, took_us_ = 100e3;
  double bias_ = 0;           // in steps of the ladder
  bool is_wire_busy_ = true;  // in the last interval
  uint32_t turns_ = 0;
  // Moving sums over recent chunks, scaled to what LZ4 would have achieved on them. Every codec's
  // estimate is derived from these, so all of them follow a change in the data. They start from
  // typical figures, which real measurements soon outweigh.
  struct Recent {
    Recent();
    double raw_bytes, encoded_bytes, cpu_us;
  } recent_;
};

}  // namespace dwcp
