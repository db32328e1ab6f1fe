// Handles the frames that arrive on a link's data connection: acknowledgements, requests to resend
// pages in full, and chunks of data. A chunk is verified, decoded and checked before any of it is
// written to the destination, except for the pages of a zero-copy chunk, which are verified there.
#include <cstring>
#include <utility>

#include "core/reuse.h"
#include "engine/engine.h"
#include "engine/stream/stream.h"

namespace dwcp {
namespace {

// Small chunks share one acknowledgement, sent after this many bytes or when the read loop ends.
constexpr uint64_t kAckEveryBytes = 256 * 1024;

}  // namespace

bool Stream::OnAckFrame() {
  Sender* sender = link_->FindSender(frame_.transfer_id, frame_.epoch);
  AckState ack;
  ack.cumulative = frame_.seq;
  ack.credit_bytes = frame_.credit;
  ack.refused = frame_.refused;
  ack.word_count = frame_.plain_bytes() / 8;
  std::memcpy(ack.words.data(), small_, frame_.plain_bytes());
  if (sender == nullptr) {
    link_->StoreEarlyCredit({frame_.transfer_id, frame_.epoch}, ack);
    return true;
  }
  if (!sender->OnAck(ack)) return Refuse("the peer acknowledged a chunk that was never sent");
  link_->KickOne();
  return true;
}

// Returns false if the payload does not match the header. Releases the engine's lock meanwhile.
bool Stream::DecodeChunk(Buffer* buffer, DecodedChunk* decoded) {
  if (frame_.type == FrameType::kChunkBytes && frame_.codec() != Codec::kNone) {
    buffer->payload_bytes = frame_.raw_bytes;
    Engine::Unlocked unlocked(engine_);
    return loop()->byte_codec().Decompress(frame_, buffer->payload);
  }
  if (frame_.type != FrameType::kChunkPages || IsPlain(frame_, buffer->map())) return true;
  // Only the receiver knows when it is this chunk's turn.
  if (frame_.codec() == Codec::kChain) return true;
  Engine::Unlocked unlocked(engine_);
  decoded->records = decoded->decoder->Decode(frame_, buffer->map(), buffer->payload);
  return decoded->records != nullptr;
}

// Verifies the CRC of an unencrypted chunk. Runs without the engine's lock.
bool Stream::CheckChunk(Buffer* buffer) const {
  const uint32_t start = Crc32c(HeaderCrc(header_), buffer->map(), frame_.map_entries * size_t{8});
  return Crc32c(start, buffer->payload, frame_.encoded_bytes) == frame_.tag;
}

// Authenticates and decrypts an encrypted chunk. Runs without the engine's lock.
bool Stream::DecryptChunk(Buffer* buffer) {
  const CipherSpan body[2] = {{buffer->meta + kHeaderBytes, frame_.map_entries * size_t{8}},
                              {buffer->payload, frame_.encoded_bytes}};
  return keys_->decryptor.Decrypt(buffer->nonce, {header_, kHeaderBytes}, body, 2,
                                  buffer->auth_tag);
}

bool Stream::OnRefusedFrame() {
  Sender* sender = link_->FindSender(frame_.transfer_id, frame_.epoch);
  if (sender == nullptr) return true;
  uint32_t pages[kRefusedBytesMax / sizeof(uint32_t)];
  std::memcpy(pages, small_, frame_.plain_bytes());
  if (!sender->OnRefused(frame_.seq, pages, frame_.plain_bytes() / sizeof pages[0])) {
    return Refuse("the peer refused pages that were not sent by reference");
  }
  FrameHeader confirmation{};
  confirmation.type = FrameType::kRefusalsConfirmed;
  confirmation.transfer_id = frame_.transfer_id;
  confirmation.epoch = frame_.epoch;
  confirmation.seq = sender->refusals_received();
  QueueFrame(confirmation, nullptr);
  return true;
}

bool Stream::OnRefusalsConfirmedFrame() {
  Receiver* receiver = link_->FindReceiver(frame_.transfer_id, frame_.epoch);
  if (receiver == nullptr || receiver->refusals().Confirm(frame_.seq)) return true;
  return Refuse("the peer confirmed page refusals that were never sent");
}

bool Stream::OnContentFrame() {
  if (link_->content().OnPiece(frame_, small_, Engine::NowUs())) {
    link_->Kick();
    return true;
  }
  return Refuse("the peer sent an invalid content cache summary");
}

bool Stream::OnChunk() {
  const bool is_encrypted = frame_.is_encrypted();
  const bool holds = [&] {
    Engine::Unlocked unlocked(engine_);
    return is_encrypted ? DecryptChunk(rx_) : CheckChunk(rx_);
  }();
  if (!holds) {
    return is_encrypted ? RejectForged()
                        : Corrupt("a chunk from " + remote_ + " failed its checksum");
  }
  if (!frame_.pages_follow()) return WriteChunk(!is_encrypted || keys_->decryptor.Mark(rx_->nonce));
  following_bytes_ = frame_.raw_bytes;
  return true;
}

bool Stream::WriteChunk(bool is_fresh) {
  Buffer* buffer = std::exchange(rx_, nullptr);
  LinkCounters& counters = link_->counters();
  BufferPool& pool = link_->pool();
  Receiver* receiver = link_->FindReceiver(frame_.transfer_id, frame_.epoch);
  if (receiver == nullptr) {
    pool.Give(buffer);
    FrameHeader reset{};
    reset.type = FrameType::kReset;
    reset.transfer_id = frame_.transfer_id;
    reset.epoch = frame_.epoch;
    QueueFrame(reset, nullptr);
    return true;
  }
  if (frame_.type == FrameType::kChunkZeroCopy && !frame_.pages_follow()) {
    counters.wire_bytes_received += frame_.raw_bytes;
  }
  buffer->payload_bytes = frame_.encoded_bytes;
  buffer->raw_bytes = frame_.raw_bytes;
  const char* wrong = receiver->Check(frame_, buffer);
  if (wrong != nullptr) {
    pool.Give(buffer);
    return Refuse(wrong);
  }
  // Close the stream if this frame is a replay. If the chunk was only too old for the replay
  // window, nothing is lost: the sender re-encrypts it and resends it on another stream.
  if (IsReplay(is_fresh, receiver->core().Holds(frame_.seq))) {
    pool.Give(buffer);
    return RejectReplayed();
  }
  DecodedChunk decoded_chunk{nullptr, &loop()->decoder()};
  if (!DecodeChunk(buffer, &decoded_chunk)) {
    pool.Give(buffer);
    counters.chunks_corrupt++;
    return Refuse("a chunk's payload does not match its header");
  }
  const Offer offer = receiver->core().Offered(frame_.seq, frame_.credit_bytes());
  if (offer == Offer::kNew) {
    counters.chunks_written++;
    link_->tuning_progress().MarkWritten(Engine::NowUs());
    if (!receiver->Take(frame_, buffer, decoded_chunk)) pool.Give(buffer);
  } else {
    pool.Give(buffer);
    if (offer == Offer::kImpossible) return Refuse("sequence or credit exceeded");
    counters.chunks_duplicate++;
  }
  link_->AckChanged(receiver);
  acks_due_ = true;
  unacked_bytes_ += frame_.credit_bytes();
  if (unacked_bytes_ < kAckEveryBytes) return true;
  Write();
  return state_ == State::kAttached;
}

}  // namespace dwcp
