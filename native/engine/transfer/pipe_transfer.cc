#include "engine/transfer/pipe_transfer.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "engine/engine.h"
#include "engine/transfer/byte_transfer.h"

namespace dwcp {
namespace {

// Every chunk takes a whole buffer at both ends, so the window's bytes alone would not bound the
// memory of many small writes.
constexpr uint64_t kChunksMax = 64;

size_t Gather(const std::vector<iovec>& pieces, uint8_t* into, size_t capacity) {
  size_t size = 0;
  for (const iovec& piece : pieces) {
    const size_t count = std::min(piece.iov_len, capacity - size);
    if (count > 0) std::memcpy(into + size, piece.iov_base, count);
    size += count;
  }
  return size;
}

}  // namespace

// As in ByteSender::Build, a chunk is no larger than what one stream sends quickly.
size_t PipeSender::ChunkBytes() const {
  return std::min<size_t>(kPipeChunkBytesMax,
                          link_->stream_share().ChunkBytes(link_->chunk_bytes()));
}

bool PipeSender::MayWrite() const {
  return core_.next() - core_.cumulative() <= kChunksMax &&
         core_.MayStage(kChunkFrameOverhead + ChunkBytes());
}

size_t PipeSender::Write(const std::vector<iovec>& pieces) {
  if (failed_) return 0;
  is_awaited_ = !MayWrite();
  if (is_awaited_) return 0;
  const size_t capacity = ChunkBytes();
  Buffer* buffer = link_->pool().Take();
  const uint64_t seq = core_.Reserve(kChunkFrameOverhead + capacity, -1);
  Keep(seq, buffer);
  size_t size;
  {
    Engine::Unlocked unlocked(link_->engine());
    size = Gather(pieces, buffer->payload, capacity);
    DWCP_CHECK(size > 0, "a write to a pipe has bytes");
    buffer->payload_bytes = buffer->raw_bytes = static_cast<uint32_t>(size);
    FinishFrame(buffer, seq, FrameType::kChunkBytes, 0, 0, nullptr, link_->keys());
  }
  buffer->writers--;
  if (failed_) {
    link_->pool().Give(buffer);
    return 0;
  }
  core_.Ready(seq, buffer->frame_bytes());
  ready_.push_back(seq);
  link_->KickOne();
  return size;
}

void PipeSender::Advanced() {
  if (!is_awaited_ || !MayWrite()) return;
  is_awaited_ = false;
  link_->engine()->Emit(Event{"pipeReady", handle_, "", "", 0, {}, {}});
}

void PipeSender::Fail(const std::string& code, const std::string& message) {
  if (std::exchange(failed_, true)) return;
  Drop();
  link_->engine()->Emit(Event{"sendFailed", handle_, code, message, 0, {}, {}});
}

PipeReceiver::~PipeReceiver() {
  for (Buffer* buffer : held_) {
    if (buffer != nullptr) link_->pool().Give(buffer);
  }
}

const char* PipeReceiver::Check(const FrameHeader& header, Buffer*) {
  const bool has_bytes = header.type == FrameType::kChunkBytes && header.raw_bytes > 0;
  return has_bytes ? nullptr : "received a chunk without bytes for a pipe";
}

bool PipeReceiver::Take(const FrameHeader& header, Buffer* buffer, const DecodedChunk&) {
  if (failed_) return false;
  DWCP_CHECK(held_[header.seq % kOutstandingMax] == nullptr, "no unread chunk is overwritten");
  held_[header.seq % kOutstandingMax] = buffer;
  if (Next() != nullptr && std::exchange(is_awaited_, false)) {
    link_->engine()->Emit(Event{"pipeReady", handle_, "", "", 0, {}, {}});
  }
  return true;
}

size_t PipeReceiver::Read(uint8_t* into, size_t capacity) {
  const uint64_t before = core_.cumulative();
  size_t size = 0;
  while (size < capacity && Next() != nullptr) {
    const Buffer* chunk = Next();
    const size_t count = std::min(capacity - size, chunk->payload_bytes - read_bytes_);
    {
      Engine::Unlocked unlocked(link_->engine());
      std::memcpy(into + size, chunk->payload + read_bytes_, count);
    }
    size += count;
    read_bytes_ += count;
    if (read_bytes_ < chunk->payload_bytes) break;
    read_bytes_ = 0;
    link_->pool().Give(std::exchange(Next(), nullptr));
    core_.MarkWritten(core_.cumulative() + 1);
  }
  is_awaited_ = size == 0;
  if (core_.cumulative() == before) return size;
  link_->AckChanged(this);
  // One stream acknowledges at once. The others repeat that at their next tick.
  const std::vector<Stream*>& streams = link_->streams();
  if (!streams.empty()) streams[ack_turn_++ % streams.size()]->AcksDue();
  return size;
}

void PipeReceiver::Fail(const std::string& code, const std::string& message) {
  if (std::exchange(failed_, true)) return;
  link_->engine()->Emit(Event{"receiveFailed", handle_, code, message, 0, {}, {}});
}

}  // namespace dwcp
