// The pages of a zero-copy chunk over TCP. They follow the chunk's frame on the socket, leave the
// source's region by reference, and are received straight into the destination's. An
// encrypted chunk's payload leaves its staging buffer in the same way.
#include <errno.h>
#include <sys/socket.h>

#include "engine/engine.h"
#include "engine/stream/stream.h"
#include "engine/transfer/page_runs.h"

namespace dwcp {

ssize_t Stream::SendFollowingPages() {
  PageRuns runs(*tx_->follows, tx_->map(), tx_->map_entries(), tx_offset_ - tx_->frame_bytes());
  Engine::Unlocked unlocked(engine_);
  return pipe_.Send(fd(), runs.parts, runs.count, tx_->wire_bytes() - tx_offset_);
}

bool Stream::IsSentByReference(const Buffer& chunk) {
  // Below this size, the further system calls cost more than the copy.
  constexpr uint32_t kBytesMin = 128 << 10;
  return chunk.payload_kind == PayloadKind::kCiphertext && chunk.payload_bytes >= kBytesMin;
}

// Only the payload goes by reference. The parts before and after it are copied.
ssize_t Stream::SendByReference() {
  iovec parts[Buffer::kIovecsMax];
  const int count = tx_->FillIovecs(tx_offset_, parts);
  const int payload = count - 2;  // the tag follows it
  msghdr message{};
  message.msg_iov = parts;
  message.msg_iovlen = static_cast<size_t>(payload > 0 ? payload : 1);
  Engine::Unlocked unlocked(engine_);
  if (payload == 0) return pipe_.Send(fd(), parts, 1, tx_->frame_bytes() - tx_offset_);
  return sendmsg(fd(), &message, MSG_NOSIGNAL | MSG_DONTWAIT | (payload > 0 ? MSG_MORE : 0));
}

// The transfer may end, or get this chunk from another stream, between any two reads. So each read
// checks the chunk again.
bool Stream::ReadFollowingPages() {
  Receiver* receiver = link_->FindReceiver(frame_.transfer_id, frame_.epoch);
  if (const char* wrong = receiver == nullptr ? nullptr : receiver->Check(frame_, rx_)) {
    return Refuse(wrong);
  }
  const bool is_wanted =
      receiver != nullptr &&
      receiver->core().Evaluate(frame_.seq, frame_.credit_bytes()) == Offer::kNew;
  const size_t offset = frame_.raw_bytes - following_bytes_;
  const ssize_t got = [&] {
    Engine::Unlocked unlocked(engine_);
    return is_wanted ? receiver->ReadInPlace(fd(), frame_, rx_->map(), offset)
                     : recv(fd(), nullptr, following_bytes_, MSG_TRUNC);
  }();
  if (!Received(got)) return false;
  following_bytes_ -= static_cast<size_t>(got);
  return following_bytes_ > 0 || WriteChunk(true);
}

}  // namespace dwcp
