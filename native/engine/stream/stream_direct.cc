// The control frames for zero-copy: granting memory to a stream, and confirming that an RDMA
// queue pair is destroyed and can write no more.
#include <algorithm>
#include <cstring>

#include "engine/engine.h"
#include "engine/stream/stream.h"

namespace dwcp {

static_assert(kRdmaTokenBytes == kRdmaTokenFrameBytes);

const DirectGrant* Stream::GrantOf(const TransferName& name) const {
  for (const auto& [granted, grant] : grants_) {
    if (granted == name) return &grant;
  }
  return nullptr;
}

bool Stream::MayWriteDirectly() const {
  return by_rdma_ ? link_->MayWriteDirectly() : link_->MayWriteDirectlyOverTcp();
}

bool Stream::is_direct() const {
  if (!by_rdma_) return false;
  const auto granted = [](const Told& told) { return told.granted; };
  return !grants_.empty() || std::any_of(told_.begin(), told_.end(), granted);
}

// Tells the peer that it may now, or may no longer, write into a receiver's memory. Queues at most
// one frame per call.
bool Stream::NextGrant() {
  if (!by_rdma_ && !MayWriteDirectly()) return false;
  for (size_t slot = 0; slot < kReceiversMax; slot++) {
    Told& told = told_[slot];
    Receiver* receiver = link_->receiver_at(slot);
    const int handle = receiver == nullptr ? 0 : receiver->handle();
    const bool may = MayWriteDirectly() && receiver != nullptr && !receiver->revoked();
    FrameHeader header{};
    if (told.granted && (told.handle != handle || !may)) {
      header.type = FrameType::kDirectRefused;
      header.transfer_id = told.name.id;
      header.epoch = told.name.epoch;
      told.granted = false;
      QueueFrame(header, nullptr);
      return true;
    }
    if (!may || told.handle == handle) continue;
    DirectGrant grant;
    grant.bytes = receiver->DirectBytes(this);
    told = Told{handle, receiver->name(), grant.bytes > 0};
    if (!told.granted) continue;
    header.type = FrameType::kDirectGrant;
    header.transfer_id = told.name.id;
    header.epoch = told.name.epoch;
    header.body_bytes = sizeof grant;
    QueueFrame(header, reinterpret_cast<const uint8_t*>(&grant));
    return true;
  }
  return false;
}

bool Stream::NextPathAsk() {
  FrameHeader header{};
  RdmaToken token;
  if (!link_->NextPathAsk(&token)) return false;
  header.type = FrameType::kPathAsk;
  header.body_bytes = kRdmaTokenFrameBytes;
  QueueFrame(header, token.data());
  return true;
}

bool Stream::OnDirectFrame() {
  if (!MayWriteDirectly())
    return Refuse("the peer granted zero-copy RDMA access, which is not enabled on this stream");
  const TransferName name{frame_.transfer_id, frame_.epoch};
  const auto known = std::find_if(grants_.begin(), grants_.end(),
                                  [&name](const auto& each) { return each.first == name; });
  if (known != grants_.end()) grants_.erase(known);
  if (frame_.type == FrameType::kDirectRefused) return true;
  DirectGrant grant;
  std::memcpy(&grant, small_, sizeof grant);
  if (grants_.size() == kReceiversMax) grants_.erase(grants_.begin());
  grants_.emplace_back(name, grant);
  return true;
}

bool Stream::OnPathFrame() {
  if (!link_->is_direct())
    return Refuse("the peer sent a zero-copy RDMA frame, but zero-copy was not negotiated");
  RdmaToken token;
  std::memcpy(token.data(), small_, token.size());
  if (frame_.type == FrameType::kPathGone) {
    link_->PathGone(token);
    return true;
  }
  Stream* named = link_->FindByToken(token);
  if (named == this)
    return Refuse("the peer asked to destroy the queue pair that carried the request");
  if (named != nullptr) {
    // The queue pair still exists, so have its stream closed and send no reply yet. The peer
    // repeats its request, and gets the confirmation once the stream is gone.
    named->GiveUp();
    return true;
  }
  FrameHeader header{};
  header.type = FrameType::kPathGone;
  header.body_bytes = kRdmaTokenFrameBytes;
  QueueFrame(header, token.data());
  return true;
}

}  // namespace dwcp
