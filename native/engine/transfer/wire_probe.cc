#include "engine/transfer/wire_probe.h"

#include <algorithm>
#include <cstring>

#include "engine/engine.h"
#include "engine/link.h"
#include "engine/stream/stream.h"

namespace dwcp {
namespace {

// Real transfers get their ids from JavaScript, which has no integer this large.
constexpr TransferName kNoTransfer{~uint64_t{0}, 0};
// The size of a chunk, and of the socket's queue. Pages wait behind both when the probe ends.
constexpr uint32_t kFillerBytes = 64 << 10;
constexpr size_t kRatesMax = 256;

}  // namespace

bool Link::MayProbe() const {
  return !streams_.empty() && !streams_.front()->by_rdma() &&
         std::none_of(senders_.begin(), senders_.end(),
                      [](const auto& sender) { return sender->sends_pages() || sender->probes(); });
}

bool Link::IsProbed() const {
  return std::any_of(senders_.begin(), senders_.end(),
                     [](const auto& sender) { return sender->probes(); });
}

WireProbe::WireProbe(Link* link, int handle, uint64_t bytes)
    : Sender(link, handle, kNoTransfer, bytes),
      stream_(link->streams().front()->id()),
      first_acked_bytes_(link->streams().front()->Measure().acked_bytes),
      acked_bytes_(first_acked_bytes_),
      unsent_bytes_(bytes) {
  UseOneStream();
}

Stream* WireProbe::Probed() const {
  const std::vector<Stream*>& streams = link_->streams();
  return !streams.empty() && streams.front()->id() == stream_ ? streams.front() : nullptr;
}

bool WireProbe::HasWork() { return unsent_bytes_ > 0 && Probed() != nullptr; }

void WireProbe::Sample() {
  const Stream* stream = Probed();
  if (stream == nullptr || rates_.size() == kRatesMax) return;
  const Stream::Pace pace = stream->Measure();
  if (pace.acked_bytes <= acked_bytes_ || pace.bytes_per_sec == 0) return;
  acked_bytes_ = pace.acked_bytes;
  // While the sender is the limit, the kernel repeats its last rate, which may be that of a burst.
  if (rates_.empty() || pace.bytes_per_sec != rates_.back()) rates_.push_back(pace.bytes_per_sec);
}

bool WireProbe::Build(Buffer* buffer, Stream* stream) {
  Sample();
  stream->SetUnsentLimit(kFillerBytes);
  unsent_bytes_ -= std::min<uint64_t>(unsent_bytes_, kFillerBytes);
  buffer->Reserve(kFillerBytes);
  buffer->payload_bytes = buffer->raw_bytes = kFillerBytes;
  // No acknowledgement will come, so the stream frees the buffer when it has sent it.
  buffer->writers++;
  buffer->released = true;
  Engine::Unlocked unlocked(link_->engine());
  std::memset(buffer->payload, 0, kFillerBytes);
  FinishFrame(buffer, /*seq=*/1, FrameType::kChunkBytes, 0, 0, nullptr, link_->keys());
  return true;
}

}  // namespace dwcp
