// Sends filler over the link's oldest stream, and collects the rates at which the kernel saw it
// delivered. Those do not depend on when either host's threads get a CPU. The filler belongs to a
// transfer that no receiver has, so a peer of any release discards it.
#pragma once
#include <vector>

#include "engine/transfer/transfer.h"

namespace dwcp {

class WireProbe final : public Sender {
 public:
  // The link must have a stream.
  WireProbe(Link* link, int handle, uint64_t bytes);
  // Records the kernel's latest rate, if more has been delivered since the last call.
  void Sample();
  // In bytes per second, oldest first.
  const std::vector<uint64_t>& rates() const { return rates_; }
  uint64_t delivered_bytes() const { return acked_bytes_ - first_acked_bytes_; }
  bool probes() const override { return true; }
  // The peer answers each chunk with a reset, which is no failure here.
  void Fail(const std::string&, const std::string&) override {}
  SendCounters counters() const override { return {}; }

 private:
  bool HasWork() override;
  bool Build(Buffer* buffer, Stream* stream) override;
  void Released(const Buffer&) override {}
  void Advanced() override {}
  // Null once the probed stream has closed.
  Stream* Probed() const;

  const int stream_;
  const uint64_t first_acked_bytes_;
  uint64_t acked_bytes_;
  uint64_t unsent_bytes_;
  std::vector<uint64_t> rates_;
};

}  // namespace dwcp
