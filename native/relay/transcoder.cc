#include "relay/transcoder.h"

namespace dwcp::relay {

size_t Transcoder::program_capacity() const {
  return program_ended_ ? 0 : kBatchBytesMax - from_program.size();
}

// Stops reading from a peer that keeps sending queries without reading the replies.
size_t Transcoder::peer_capacity() const {
  return to_peer.size() < 2 * kUndeliveredBytesMax ? kFrameBytesMax : 0;
}

void Transcoder::Step(uint64_t now_us) {
  while (TakeFrame(now_us)) continue;
  brake_.Advance(now_us, packer_.pace().link_bytes_per_us());
  // Compressing frees space in the window, so more input may fit after each flush.
  do {
    while (Translate() || Deliver()) continue;
    packer_.Flush(now_us);
  } while (Translate());
  packer_.Flush(now_us);
  Require(!program_ended_ || !unpacker_.HasBarrierBeyond(passed_bytes_ + from_program.size()),
          "the NBD server disconnected before it had answered every request");
}

bool Transcoder::TakeFrame(uint64_t now_us) {
  FieldReader in(from_peer.data(), from_peer.size());
  const auto kind = static_cast<FrameKind>(in.U8());
  const uint32_t bytes = in.Be32();
  Require(bytes <= kFrameBytesMax, "the peer relay sent a frame that is too large");
  const uint8_t* body = in.Take(bytes);
  if (!in.complete()) return false;
  switch (kind) {
    case FrameKind::kHello:
      packer_.OnHello(bytes > 0 && body[0] != 0);
      break;
    case FrameKind::kHeld:
      packer_.OnHeld(body, bytes);
      break;
    case FrameKind::kDelivered:
      packer_.OnDelivered(now_us);
      break;
    case FrameKind::kOffer:
      unpacker_.OnOffer(body, bytes);
      break;
    case FrameKind::kBatch:
      unpacker_.OnBatch(body, bytes);
      break;
    case FrameKind::kEnd:
      unpacker_.OnEnd();
      break;
    default:
      throw Broken("the peer sent a frame of an unknown kind");
  }
  from_peer.Drop(in.used());
  return true;
}

bool Transcoder::Deliver() {
  if (program_lags() || unpacked_.size() >= kBatchBytesMax) return false;
  return unpacker_.Deliver(passed_bytes_, stage_ == Stage::kStream ? &to_program : &unpacked_);
}

bool Transcoder::Translate() {
  switch (stage_) {
    case Stage::kSilent:
      return ChooseProtocol();
    case Stage::kHandshake:
      return !program_lags() && ShakeHands();
    case Stage::kDisk:
      return !program_lags() && Mirror();
    default:
      return PassStream();
  }
}

bool Transcoder::ChooseProtocol() {
  if (!unpacked_.empty()) {
    handshake_.emplace(nbd_queues());
    stage_ = Stage::kHandshake;
  } else if (!from_program.empty() || program_ended_) {
    stage_ = Stage::kStream;
  }
  return stage_ != Stage::kSilent;
}

bool Transcoder::ShakeHands() {
  const size_t before = unpacked_.size();
  const bool stepped = handshake_->Step();
  handshake_bytes_ += before - unpacked_.size();
  const bool is_cut_short = !stepped && (program_ended_ || unpacker_.done());
  if (handshake_->state() == NbdHandshake::State::kMirror) {
    mirror_.emplace(nbd_queues(), handshake_bytes_, &savings_);
    stage_ = Stage::kDisk;
  } else if (handshake_->state() == NbdHandshake::State::kOpaque || is_cut_short) {
    unpacked_.MoveTo(&to_program, unpacked_.size());
    stage_ = Stage::kStream;
  }
  return stepped || is_cut_short;
}

bool Transcoder::Mirror() {
  if (mirror_->Step()) return true;
  Require(!unpacker_.done() || (!mirror_->awaits_server() && unpacked_.empty()),
          "the NBD server disconnected before it had answered every request");
  if (program_ended_ && mirror_->TakesRequests()) {
    Require(!mirror_->awaits_client(), "the NBD client disconnected in the middle of a request");
    // End only after all replies: a server that sees end-of-file may drop writes that were already
    // acknowledged to the client.
    if (!mirror_->awaits_server()) packer_.End();
  }
  return false;
}

bool Transcoder::PassStream() {
  if (from_program.empty() && program_ended_) {
    if (finder_) finder_->Finish();
    packer_.End();
  }
  if (from_program.empty() || !packer_.HasCapacity() || brake_.blocks()) return false;
  if (!finder_) finder_.emplace(*from_program.data(), &packer_, &brake_);
  const size_t count = brake_.Take(from_program.size());
  finder_->Feed(from_program.data(), count);
  passed_bytes_ += count;
  from_program.Drop(count);
  const Traffic before_stop = brake_.is_far() ? Traffic::kBulk : Traffic::kBraked;
  packer_.pace().SetTraffic(brake_.is_on() ? before_stop : Traffic::kUrgent);
  return true;
}

}  // namespace dwcp::relay
