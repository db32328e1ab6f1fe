// The windows of zero-copy RDMA. Each host registers only the pages of the chunks in flight, so the
// size of a region does not matter. The request, the answer, the writes and the chunk's frame all
// take the same queue pair, which keeps them in order.
#include <cstring>
#include <vector>

#include "engine/engine.h"
#include "engine/stream/stream.h"

namespace dwcp {
namespace {

// How many chunks of one stream may wait for their windows. Both hosts must agree on it.
constexpr size_t kAskedMax = 16;

FrameHeader HeaderOf(Buffer* chunk) {
  FrameHeader header;
  ReadHeader(chunk->header(), &header);
  return header;
}

FrameHeader ReplyHeaderFor(const FrameHeader& chunk, FrameType type, size_t body_bytes) {
  FrameHeader header{};
  header.type = type;
  header.transfer_id = chunk.transfer_id;
  header.epoch = chunk.epoch;
  header.seq = chunk.seq;
  header.body_bytes = static_cast<uint32_t>(body_bytes);
  return header;
}

}  // namespace

// Sets `tx_`, or queues a request for a window. Returns false if there is nothing to send.
bool Stream::NextRdmaChunk() {
  while (answered_ > 0) {
    tx_ = asked_.front();
    asked_.pop_front();
    answered_--;
    if (tx_->released) {
      FinishChunk();
      continue;
    }
    if (tx_->grant.bytes == 0) {
      const FrameHeader header = HeaderOf(tx_);
      Sender* sender = link_->FindSender(header.transfer_id, header.epoch);
      DWCP_CHECK(sender != nullptr, "a sender releases its chunks when it ends");
      sender->WindowRefused(tx_, this);
    }
    return true;
  }
  if (asked_.size() == kAskedMax) return false;
  Buffer* chunk = link_->Pull(this);
  if (chunk == nullptr || chunk->source_pin == nullptr) {
    tx_ = chunk;
    return chunk != nullptr;
  }
  asked_.push_back(chunk);
  link_->Charge(chunk->raw_bytes);
  const Window window = chunk->source_pin->window();
  QueueFrame(ReplyHeaderFor(HeaderOf(chunk), FrameType::kWindowRequest, sizeof window),
             reinterpret_cast<const uint8_t*>(&window));
  return true;
}

bool Stream::OnWindowRequest() {
  if (!by_rdma_ || !MayUseZeroCopy())
    return Refuse("the peer asked for an RDMA window, but zero-copy is not enabled on this stream");
  if (answers_.size() == kAskedMax) return Refuse("the peer asked for too many RDMA windows");
  Window window;
  std::memcpy(&window, small_, sizeof window);
  std::string why;
  Receiver* receiver = link_->FindReceiver(frame_.transfer_id, frame_.epoch);
  const std::optional<ZeroCopyGrant> grant =
      receiver == nullptr ? std::nullopt : receiver->OpenWindow(this, frame_.seq, window, &why);
  if (!why.empty()) link_->ZeroCopyFellBack(why);
  const std::string body = grant
                               ? std::string(reinterpret_cast<const char*>(&*grant), sizeof *grant)
                               : why.substr(0, kRdmaReasonBytesMax);
  const FrameType type = grant ? FrameType::kWindowGrant : FrameType::kWindowRefused;
  answers_.push_back({ReplyHeaderFor(frame_, type, body.size()), body});
  Arm();
  return true;
}

bool Stream::NextWindowAnswer() {
  if (answers_.empty()) return false;
  const WindowAnswer& answer = answers_.front();
  QueueFrame(answer.header, reinterpret_cast<const uint8_t*>(answer.body.data()));
  answers_.pop_front();
  return true;
}

bool Stream::OnWindowAnswer() {
  if (answered_ == asked_.size())
    return Refuse("the peer answered for a window that nobody asked for");
  Buffer* chunk = asked_[answered_];
  const FrameHeader asked = HeaderOf(chunk);
  if (asked.transfer_id != frame_.transfer_id || asked.epoch != frame_.epoch ||
      asked.seq != frame_.seq) {
    return Refuse("the peer answered for the window of another chunk");
  }
  chunk->grant = {};
  if (frame_.type == FrameType::kWindowGrant) {
    std::memcpy(&chunk->grant, small_, sizeof chunk->grant);
    const ZeroCopyGrant& grant = chunk->grant;
    if (grant.bytes != chunk->source_pin->bytes() || grant.address + grant.bytes < grant.address)
      return Refuse("the peer granted an invalid RDMA address range");
  } else if (frame_.plain_bytes() > 0) {
    link_->PeerRefusedZeroCopy(ReasonText());
  }
  answered_++;
  Arm();
  return true;
}

// Deregisters the windows that the NIC has finished reading. Otherwise their buffers would do that
// later, under the engine's lock.
void Stream::UnpinSent() {
  std::vector<RegionPin*> pins;
  for (size_t i = 0; i < sent_count_; i++) {
    const Sent& sent = sent_[(sent_first_ + i) % kSentMax];
    if (sent.until > rdma_->completed()) break;
    if (sent.buffer->source_pin != nullptr) pins.push_back(sent.buffer->source_pin.get());
  }
  if (pins.empty()) return;
  Engine::Unlocked unlocked(engine_);
  for (RegionPin* pin : pins) pin->Revoke();
}

}  // namespace dwcp
