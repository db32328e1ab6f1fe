// Forwards a local byte stream over a link. Bytes are read when a stream asks for a chunk, and
// written in order at the other host. A chunk is acknowledged only once it is written, so
// back-pressure from the local socket reaches the sender.
#include <errno.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>

#include "engine/engine.h"
#include "engine/link.h"
#include "engine/stream/stream.h"
#include "engine/transfer/byte_transfer.h"
#include "engine/transfer/transfer.h"

namespace dwcp {
namespace {

constexpr size_t kReturnBytesMax = 1 << 20;
constexpr size_t kReturnPieceBytes = 64 * 1024;
// The local process can send bytes back to the source. Reading them pauses while this many have
// been read but not yet taken by JavaScript.
constexpr size_t kReturnUntakenBytesMax = 4 * kReturnPieceBytes;

}  // namespace

LocalSocket::LocalSocket(Engine* engine, int fd, uint32_t interest, void* owner, Ready ready)
    : Pollable(engine, engine->first_loop()), owner_(owner), ready_(ready) {
  Open(fd, interest);
}

ByteSender::ByteSender(Link* link, int handle, TransferName name, uint64_t window_bytes,
                       int listen_fd, std::string path)
    : Sender(link, handle, name, window_bytes), path_(std::move(path)) {
  if (path_.empty()) {
    Carry(listen_fd);
    return;
  }
  listener_ = std::make_unique<LocalSocket>(
      link->engine(), listen_fd, EPOLLIN, this,
      [](void* self, uint32_t) { static_cast<ByteSender*>(self)->OnListener(); });
}

ByteSender::~ByteSender() { CloseSockets(); }

// Closes both sockets. The objects are freed after the current epoll batch, which may refer to
// them.
void ByteSender::CloseSockets() {
  for (auto* socket : {&listener_, &local_}) {
    if (*socket == nullptr) continue;
    if (socket == &listener_) unlink(path_.c_str());
    (*socket)->CloseDescriptor();
    link_->engine()->first_loop()->DeleteLater(std::move(*socket));
  }
}

void ByteSender::OnListener() {
  const int fd = accept4(listener_->fd(), nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC);
  if (fd < 0) return;
  unlink(path_.c_str());
  listener_->CloseDescriptor();
  link_->engine()->first_loop()->DeleteLater(std::move(listener_));
  Carry(fd);
}

void ByteSender::Carry(int fd) {
  local_ = std::make_unique<LocalSocket>(
      link_->engine(), fd, EPOLLIN, this,
      [](void* self, uint32_t events) { static_cast<ByteSender*>(self)->OnLocal(events); });
  link_->engine()->Emit(Event{"localConnected", handle_, "", "", 0, {}, {}});
}

void ByteSender::OnLocal(uint32_t events) {
  if ((events & EPOLLOUT) != 0) FlushReturn();
  if (local_ == nullptr || (events & (EPOLLIN | EPOLLHUP | EPOLLERR)) == 0) return;
  // Nothing is read here: the bytes stay in the socket until a stream pulls a chunk.
  local_->Watch(EPOLLIN, false);
  if ((events & (EPOLLHUP | EPOLLERR)) != 0) local_->Ignore();
  readable_ = true;
  link_->Kick();
}

bool ByteSender::Build(Buffer* buffer, Stream* stream) {
  DWCP_CHECK(!ended_, "no byte follows the end of a stream");
  // Limit the chunk to what one stream sends quickly. The receiver delivers bytes in order, so a
  // large chunk on a slow stream would hold up the chunks of all other streams.
  const size_t most = link_->stream_share().ChunkBytes(link_->chunk_bytes());
  size_t got = 0;
  while (got < most) {
    const ssize_t count = recv(local_->fd(), buffer->payload + got, most - got, 0);
    if (count > 0) {
      got += static_cast<size_t>(count);
      continue;
    }
    if (count < 0 && errno == EINTR) continue;
    if (count < 0 && errno == EAGAIN) {
      readable_ = false;
      local_->Watch(EPOLLIN, true);
    } else if (count < 0) {
      Fail("ERR_DWCP_NATIVE", "cannot read from the local socket of a forwarded stream");
      return false;
    }
    break;
  }
  // No bytes from a readable socket means end-of-file, which is sent in order as an empty chunk.
  if (got == 0 && !readable_) return false;
  buffer->raw_bytes = static_cast<uint32_t>(got);
  local_bytes_ += got;
  const uint64_t seq = core_.Reserve(kChunkFrameOverhead + link_->chunk_bytes(), stream->id());
  if (got == 0) {
    ended_ = true;
    end_seq_ = seq;
  }
  Keep(seq, buffer);
  const Codec codec = allows_compression_ ? link_->chooser().ForByteStream() : Codec::kNone;
  {
    Engine::Unlocked unlocked(link_->engine());
    buffer->payload_bytes =
        stream->loop()->byte_codec().Compress(codec, buffer->payload, buffer->raw_bytes);
    uint32_t flags = got == 0 ? kEndOfBytes : 0;
    if (buffer->payload_bytes < got) flags = static_cast<uint32_t>(codec) << kCodecShift;
    FinishFrame(buffer, seq, FrameType::kChunkBytes, 0, flags, nullptr, link_->keys());
  }
  if (buffer->payload_bytes < got) compressed_bytes_ += got;
  core_.Built(seq, buffer->credit_bytes());
  return true;
}

void ByteSender::Released(const Buffer& buffer) { acked_bytes_ += buffer.raw_bytes; }

void ByteSender::Advanced() {
  if (!ended_ || drained_ || core_.cumulative() < end_seq_) return;
  drained_ = true;
  link_->engine()->Emit(Event{"drained", handle_, "", "", 0, {}, {}});
}

void ByteSender::WriteReturn(const uint8_t* bytes, size_t count) {
  if (failed_ || local_ == nullptr) return;
  if (return_.size() + count > kReturnBytesMax) {
    Fail("ERR_DWCP_LIMIT", "the local process is not reading the replies of its forwarded stream");
    return;
  }
  return_.insert(return_.end(), bytes, bytes + count);
  FlushReturn();
}

void ByteSender::FlushReturn() {
  while (!return_.empty()) {
    const ssize_t sent =
        send(local_->fd(), return_.data(), return_.size(), MSG_NOSIGNAL | MSG_DONTWAIT);
    if (sent < 0 && errno == EINTR) continue;
    if (sent < 0) {
      // If the local process has closed its socket, discard the bytes meant for it.
      if (errno != EAGAIN) return_.clear();
      break;
    }
    return_.erase(return_.begin(), return_.begin() + sent);
  }
  local_->Watch(EPOLLOUT, !return_.empty());
}

void ByteSender::Fail(const std::string& code, const std::string& message) {
  if (failed_) return;
  failed_ = true;
  Drop();
  CloseSockets();
  link_->engine()->Emit(Event{"sendFailed", handle_, code, message, 0, {}, {}});
}

SendCounters ByteSender::counters() const {
  SendCounters counters;
  counters.wire_bytes = wire_bytes_;
  counters.local_bytes = local_bytes_;
  counters.compressed_bytes = compressed_bytes_;
  counters.acked_bytes = acked_bytes_;
  return counters;
}

ByteReceiver::ByteReceiver(Link* link, int handle, TransferName name, uint64_t window_bytes, int fd,
                           bool one_way)
    : Receiver(link, handle, name, window_bytes, 0), return_ended_(one_way) {
  local_ = std::make_unique<LocalSocket>(
      link->engine(), fd, one_way ? 0u : static_cast<uint32_t>(EPOLLIN), this,
      [](void* self, uint32_t events) { static_cast<ByteReceiver*>(self)->OnLocal(events); });
  link->engine()->Emit(Event{"localConnected", handle, "", "", 0, {}, {}});
}

ByteReceiver::~ByteReceiver() {
  for (Buffer* buffer : held_) {
    if (buffer != nullptr) link_->pool().Give(buffer);
  }
  if (local_ == nullptr) return;
  local_->CloseDescriptor();
  link_->engine()->first_loop()->DeleteLater(std::move(local_));
}

const char* ByteReceiver::Check(const FrameHeader& header, Buffer*) {
  return header.type == FrameType::kChunkBytes ? nullptr
                                               : "received a chunk of pages for a byte stream";
}

bool ByteReceiver::Take(const FrameHeader& header, Buffer* buffer, const DecodedChunk&) {
  DWCP_CHECK(header.transfer_id == name_.id && header.epoch == name_.epoch,
             "a chunk's header matches the transfer that receives it");
  DWCP_CHECK(held_[header.seq % kOutstandingMax] == nullptr, "no waiting chunk is overwritten");
  if (failed_) return false;
  buffer->end = (header.flags & kEndOfBytes) != 0;
  held_[header.seq % kOutstandingMax] = buffer;
  counters_.wire_bytes += kHeaderBytes + header.body_bytes;
  Flush();
  return true;
}

void ByteReceiver::Flush() {
  bool has_written_chunk = false;
  while (!failed_) {
    const uint64_t seq = core_.cumulative() + 1;
    Buffer*& slot = held_[seq % kOutstandingMax];
    if (slot == nullptr) {
      local_->Watch(EPOLLOUT, false);
      break;
    }
    if (write_offset_ < slot->payload_bytes) {
      const ssize_t sent = send(local_->fd(), slot->payload + write_offset_,
                                slot->payload_bytes - write_offset_, MSG_NOSIGNAL | MSG_DONTWAIT);
      if (sent < 0 && errno == EINTR) continue;
      if (sent < 0 && errno == EAGAIN) {
        local_->Watch(EPOLLOUT, true);
        break;
      }
      if (sent < 0) {
        Fail("ERR_DWCP_NATIVE", "cannot write to the local socket of a forwarded stream");
        break;
      }
      counters_.local_bytes += static_cast<uint64_t>(sent);
      write_offset_ += static_cast<size_t>(sent);
      continue;
    }
    if (slot->end) shutdown(local_->fd(), SHUT_WR);
    core_.MarkWritten(seq);
    link_->pool().Give(slot);
    slot = nullptr;
    write_offset_ = 0;
    has_written_chunk = true;
  }
  if (!has_written_chunk) return;
  link_->AckChanged(this);
  for (Stream* stream : link_->streams()) stream->AcksDue();
}

void ByteReceiver::OnLocal(uint32_t events) {
  if ((events & EPOLLOUT) != 0) Flush();
  if (local_->fd() < 0 || (events & (EPOLLIN | EPOLLHUP | EPOLLERR)) == 0) return;
  if (!return_ended_) ReadReturn();
  if (return_ended_ && (events & (EPOLLHUP | EPOLLERR)) != 0) local_->Ignore();
}

void ByteReceiver::ReadReturn() {
  std::vector<uint8_t> piece(kReturnPieceBytes);
  const ssize_t got = recv(local_->fd(), piece.data(), piece.size(), 0);
  if (got < 0 && (errno == EAGAIN || errno == EINTR)) return;
  if (got > 0) {
    piece.resize(static_cast<size_t>(got));
    return_untaken_bytes_ += piece.size();
    if (return_untaken_bytes_ >= kReturnUntakenBytesMax) local_->Watch(EPOLLIN, false);
    link_->engine()->Emit(Event{"return", handle_, "", "", 0, std::move(piece), {}});
    return;
  }
  return_ended_ = true;
  local_->Watch(EPOLLIN, false);
  if (got < 0) {
    Fail("ERR_DWCP_GUEST_FAILED", "cannot read from the local socket of a forwarded stream");
    return;
  }
  link_->engine()->Emit(Event{"localClosed", handle_, "", "", 0, {}, {}});
}

void ByteReceiver::ReturnTaken(size_t bytes) {
  return_untaken_bytes_ -= bytes;
  if (failed_ || return_ended_) return;
  local_->Watch(EPOLLIN, return_untaken_bytes_ < kReturnUntakenBytesMax);
}

void ByteReceiver::Fail(const std::string& code, const std::string& message) {
  if (failed_) return;
  failed_ = true;
  if (local_ != nullptr) local_->CloseDescriptor();
  link_->engine()->Emit(Event{"receiveFailed", handle_, code, message, 0, {}, {}});
}

}  // namespace dwcp
