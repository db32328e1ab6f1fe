// The control frames for zero-copy: granting memory to a stream, and confirming that an RDMA
// queue pair is destroyed and can write no more.
#include <algorithm>
#include <cstring>

#include "engine/engine.h"
#include "engine/stream/stream.h"

namespace dwcp {

static_assert(kRdmaTokenBytes == kRdmaTokenFrameBytes);

const ZeroCopyGrant* Stream::GrantOf(const TransferName& name) const {
  for (const auto& [granted, grant] : grants_) {
    if (granted == name) return &grant;
  }
  return nullptr;
}

bool Stream::MayUseZeroCopy() const {
  return by_rdma_ ? link_->MayUseZeroCopy() : link_->MayUseZeroCopyOverTcp();
}

bool Stream::is_zero_copy() const {
  if (!by_rdma_) return false;
  const auto granted = [](const SentGrant& sent_grant) { return sent_grant.granted; };
  return !grants_.empty() || std::any_of(sent_grants_.begin(), sent_grants_.end(), granted);
}

// Tells the peer that it may now, or may no longer, write into a receiver's memory. Queues at most
// one frame per call.
bool Stream::NextGrant() {
  if (!by_rdma_ && !MayUseZeroCopy()) return false;
  for (size_t slot = 0; slot < kReceiversMax; slot++) {
    SentGrant& sent_grant = sent_grants_[slot];
    Receiver* receiver = link_->receiver_at(slot);
    const int handle = receiver == nullptr ? 0 : receiver->handle();
    const bool may = MayUseZeroCopy() && receiver != nullptr && !receiver->revoked();
    FrameHeader header{};
    if (sent_grant.granted && (sent_grant.handle != handle || !may)) {
      header.type = FrameType::kZeroCopyRefused;
      header.transfer_id = sent_grant.name.id;
      header.epoch = sent_grant.name.epoch;
      sent_grant.granted = false;
      QueueFrame(header, nullptr);
      return true;
    }
    if (!may || sent_grant.handle == handle) continue;
    ZeroCopyGrant grant;
    grant.bytes = receiver->ZeroCopyBytes(this);
    sent_grant = SentGrant{handle, receiver->name(), grant.bytes > 0};
    if (!sent_grant.granted) continue;
    header.type = FrameType::kZeroCopyGrant;
    header.transfer_id = sent_grant.name.id;
    header.epoch = sent_grant.name.epoch;
    header.body_bytes = sizeof grant;
    QueueFrame(header, reinterpret_cast<const uint8_t*>(&grant));
    return true;
  }
  return false;
}

bool Stream::NextPathQuery() {
  FrameHeader header{};
  RdmaToken token;
  if (!link_->NextPathQuery(&token)) return false;
  header.type = FrameType::kPathQuery;
  header.body_bytes = kRdmaTokenFrameBytes;
  QueueFrame(header, token.data());
  return true;
}

bool Stream::OnZeroCopyFrame() {
  if (!MayUseZeroCopy())
    return Refuse("the peer granted zero-copy RDMA access, which is not enabled on this stream");
  const TransferName name{frame_.transfer_id, frame_.epoch};
  const auto known = std::find_if(grants_.begin(), grants_.end(),
                                  [&name](const auto& each) { return each.first == name; });
  if (known != grants_.end()) grants_.erase(known);
  if (frame_.type == FrameType::kZeroCopyRefused) return true;
  ZeroCopyGrant grant;
  std::memcpy(&grant, small_, sizeof grant);
  if (grants_.size() == kReceiversMax) grants_.erase(grants_.begin());
  grants_.emplace_back(name, grant);
  return true;
}

bool Stream::OnPathFrame() {
  if (!link_->is_zero_copy())
    return Refuse("the peer sent a zero-copy RDMA frame, but zero-copy was not negotiated");
  RdmaToken token;
  std::memcpy(token.data(), small_, token.size());
  if (frame_.type == FrameType::kPathDestroyed) {
    link_->OnPathDestroyed(token);
    return true;
  }
  Stream* target = link_->FindByToken(token);
  if (target == this)
    return Refuse("the peer asked to destroy the queue pair that carried the request");
  if (target != nullptr) {
    // The queue pair still exists, so have its stream closed and send no reply yet. The peer
    // repeats its request, and gets the confirmation once the stream is gone.
    target->RequestClose();
    return true;
  }
  FrameHeader header{};
  header.type = FrameType::kPathDestroyed;
  header.body_bytes = kRdmaTokenFrameBytes;
  QueueFrame(header, token.data());
  return true;
}

}  // namespace dwcp
