#include "engine/transfer/transfer.h"

#include "engine/engine.h"
#include "engine/link.h"
#include "engine/stream/stream.h"

namespace dwcp {

bool Sender::MayPull() {
  if (failed_) return false;
  if (core_.has_reinjection() || !ready_.empty()) return true;
  return !EncodesAhead() && HasWork() && HasCapacity();
}

bool Sender::MayPull(const Stream* stream) {
  if (!MayPull() || (one_stream_ && stream != link_->streams().front())) return false;
  if (core_.has_reinjection() || !ready_.empty()) return true;
  // Only a socket makes pages queue in memory that the receiver has yet to read.
  if (!sends_pages() || one_stream_ || stream->by_rdma()) return true;
  const uint64_t bytes = kChunkFrameOverhead + link_->chunk_bytes();
  return core_.OutstandingBytesOn(stream->id()) + bytes <= link_->bytes_per_stream();
}

bool Sender::IsBlockedByWindow() {
  if (failed_) return false;
  if (core_.has_reinjection()) return true;
  return HasWork() && (!EncodesAhead() || !HasCapacity());
}

// A chunk's size is unknown until the chunk is built, so the check assumes the largest size.
bool Sender::HasCapacity() const {
  return core_.MayStage(kChunkFrameOverhead + link_->chunk_bytes());
}

Buffer* Sender::Pull(Stream* stream, bool* reinjected) {
  if (!MayPull(stream)) return nullptr;
  if (const uint64_t seq = core_.PullReinjection(stream->id())) {
    *reinjected = true;
    Buffer* again = staged_[seq % kOutstandingMax];
    DWCP_CHECK(again != nullptr && !again->released, "a chunk is kept until it is acknowledged");
    again->writers++;
    again->resent = true;
    again->stream = stream->id();
    if (again->is_zero_copy()) Copy(again, stream);
    wire_bytes_ += again->wire_bytes();
    return again;
  }
  if (!ready_.empty()) {
    const uint64_t seq = ready_.front();
    ready_.pop_front();
    core_.Carry(seq, stream->id());
    Buffer* ready = staged_[seq % kOutstandingMax];
    ready->writers++;
    ready->stream = stream->id();
    wire_bytes_ += ready->frame_bytes();
    // The queue of ready chunks has space again, so a worker may build another.
    link_->engine()->KickEncoders();
    return ready;
  }
  Buffer* buffer = link_->pool().Take(BufferFor(stream));
  if (!Build(buffer, stream)) {
    link_->pool().Give(buffer);
    return nullptr;
  }
  // The rest of the chunk's slice has only now become available.
  if (!MayPull(stream)) link_->KickOne();
  buffer->stream = stream->id();
  wire_bytes_ += buffer->wire_bytes();
  return buffer;
}

void Sender::Keep(uint64_t seq, Buffer* buffer) {
  DWCP_CHECK(staged_[seq % kOutstandingMax] == nullptr,
             "a sequence number belongs to only one chunk");
  staged_[seq % kOutstandingMax] = buffer;
  buffer->tuning = link_->tuning_progress().number();
  buffer->writers++;
}

bool Sender::OnAck(const AckState& ack) {
  if (failed_) return true;
  const uint64_t before = core_.cumulative();
  const bool possible = core_.Acked(ack, [this](uint64_t seq) {
    Buffer* buffer = staged_[seq % kOutstandingMax];
    staged_[seq % kOutstandingMax] = nullptr;
    Released(*buffer);
    link_->Acked(*buffer);
    buffer->consumed = !buffer->resent;
    buffer->released = true;
    if (buffer->writers == 0) link_->pool().Give(buffer);
  });
  OnAckState(ack);
  if (core_.cumulative() != before) Advanced();
  return possible;
}

void Sender::Drop() {
  ready_.clear();
  for (Buffer*& buffer : staged_) {
    if (buffer == nullptr) continue;
    buffer->released = true;
    if (buffer->writers == 0) link_->pool().Give(buffer);
    buffer = nullptr;
  }
}

void Sender::FinishFrame(Buffer* buffer, uint64_t seq, FrameType type, uint32_t map_entries,
                         uint32_t flags, const PageCrc* page_crcs,
                         const std::shared_ptr<LinkKeys>& keys) const {
  DWCP_CHECK(map_entries <= kMapEntriesMax && buffer->payload_bytes <= buffer->capacity,
             "a chunk fits its buffer");
  FrameHeader header{};
  header.type = type;
  header.epoch = name_.epoch;
  header.transfer_id = name_.id;
  header.seq = seq;
  header.map_entries = map_entries;
  header.flags = flags | (keys == nullptr ? 0 : kEncrypted);
  header.raw_bytes = buffer->raw_bytes;
  header.encoded_bytes = buffer->payload_bytes;
  header.body_bytes =
      map_entries * 8 + buffer->payload_bytes + (keys == nullptr ? 0 : kEncryptionOverheadBytes);
  buffer->meta_bytes = kHeaderBytes + map_entries * 8;
  WriteHeader(buffer->header(), header);
  if (keys != nullptr) {
    buffer->Encrypt(std::shared_ptr<Encryptor>(keys, &keys->encryptor));
    return;
  }
  uint32_t crc = HeaderCrc(buffer->header());
  crc = Crc32c(crc, buffer->map(), map_entries * 8);
  if (page_crcs == nullptr) {
    crc = Crc32c(crc, buffer->payload, buffer->payload_bytes);
  } else {
    const size_t pages = buffer->payload_bytes / kPageBytes;
    for (size_t i = 0; i < pages; i++) crc = Crc32cAppendPage(crc, page_crcs[i]);
  }
  PatchTag(buffer->header(), crc);
}

}  // namespace dwcp
