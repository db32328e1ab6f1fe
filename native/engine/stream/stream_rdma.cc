// Upgrades a stream to an RDMA queue pair, and does its I/O afterwards. The join handshake on the
// TCP socket comes first and authenticates the peer. The socket stays open, and its loss ends the
// stream.
#include <errno.h>
#include <sys/random.h>
#include <sys/socket.h>

#include <algorithm>
#include <cstring>

#include "engine/engine.h"
#include "engine/stream/stream.h"

namespace dwcp {
namespace {

constexpr uint64_t kRdmaConnectTimeoutUs = 5000000;
// How long the listening side waits for the result of RDMA setup. It exceeds the connect timeout
// (kRdmaConnectTimeoutUs), so that the connecting side has time to report that timeout.
constexpr uint64_t kRdmaSetupTimeoutUs = 15000000;
// The total ring buffer size for a link, so that many queue pairs pin no more memory than a few.
constexpr uint32_t kRingsBytes = 64u << 20;
constexpr uint32_t kRingBytesMin = 128 * 1024;
constexpr uint32_t kRingBytesMax = 4u << 20;
constexpr int kFramesPerTurn = 8;

}  // namespace

uint32_t Stream::RdmaRingBytes() const {
  uint32_t bytes = kRingBytesMax;
  const auto streams = static_cast<uint32_t>(link_->streams().size() + 1);
  while (bytes > kRingBytesMin && bytes > kRingsBytes / streams) bytes /= 2;
  return bytes;
}

void Stream::RecordRdmaFallback(const std::string& why) {
  if (link_ != nullptr) link_->RdmaFellBack(why);
}

void Stream::BeginRdma() {
  state_ = State::kUpgrading;
  deadline_us_ = Engine::NowUs() + (dialled_ ? kRdmaConnectTimeoutUs : kRdmaSetupTimeoutUs);
  if (dialled_) return;  // wait for the listener's kRdmaOffer or kRdmaFailed
  std::string why;
  RdmaFabric* fabric = engine_->rdma(&why);
  RdmaToken token;
  sockaddr_storage local{};
  socklen_t size = sizeof local;
  uint16_t port = 0;
  if (fabric != nullptr && getsockname(fd(), reinterpret_cast<sockaddr*>(&local), &size) == 0 &&
      getrandom(token.data(), token.size(), 0) == kRdmaTokenBytes) {
    rdma_token_ = token;
    port = fabric->Await(this, token, local, &why);
  }
  if (port == 0) {
    SendRdmaFailed(why);
    return FallBack(why);
  }
  uint8_t offer[kRdmaOfferBytes] = {};
  std::memcpy(offer, token.data(), token.size());
  std::memcpy(offer + kRdmaTokenBytes, &port, sizeof port);
  FrameHeader header{};
  header.type = FrameType::kRdmaOffer;
  header.body_bytes = kRdmaOfferBytes;
  QueueFrame(header, offer);
}

bool Stream::OnRdmaFrame() {
  switch (frame_.type) {
    case FrameType::kRdmaOffer:
      return dialled_ && rdma_ == nullptr ? OnRdmaOffer()
                                          : Refuse("the peer sent an unexpected RDMA offer");
    case FrameType::kRdmaReady:
      if (dialled_ || rdma_ == nullptr)
        return Refuse("the peer confirmed an RDMA connection that does not exist");
      EnterRdma();
      return true;
    default: {
      const std::string why = ReasonText();
      if (dialled_ && rdma_connected_)
        return Refuse("the peer reported an RDMA failure after the connection was established");
      FallBack("the peer says: " + why);
      return state_ == State::kAttached;
    }
  }
}

std::string Stream::ReasonText() const {
  std::string why(small_, small_ + frame_.plain_bytes());
  for (char& letter : why) {
    if (letter < ' ' || letter > '~') letter = '?';
  }
  return why;
}

bool Stream::OnRdmaOffer() {
  RdmaToken token;
  uint16_t port;
  std::memcpy(token.data(), small_, token.size());
  rdma_token_ = token;
  std::memcpy(&port, small_ + kRdmaTokenBytes, sizeof port);
  sockaddr_storage local{}, remote{};
  socklen_t local_size = sizeof local, remote_size = sizeof remote;
  std::string why;
  RdmaFabric* fabric = engine_->rdma(&why);
  if (fabric != nullptr &&
      getsockname(fd(), reinterpret_cast<sockaddr*>(&local), &local_size) == 0 &&
      getpeername(fd(), reinterpret_cast<sockaddr*>(&remote), &remote_size) == 0) {
    rdma_ = fabric->Call(this, token, local, remote, port, &why);
  }
  if (rdma_ == nullptr) RdmaFailed(why);
  return state_ != State::kClosed;
}

void Stream::RdmaAccepted(std::unique_ptr<RdmaPath> path) {
  if (state_ == State::kUpgrading && rdma_ == nullptr) rdma_ = std::move(path);
}

// The connecting side confirms the upgrade. kRdmaReady is the last frame on the TCP socket.
void Stream::RdmaConnected() {
  if (state_ != State::kUpgrading) return;
  FrameHeader header{};
  header.type = FrameType::kRdmaReady;
  QueueFrame(header, nullptr);
  rdma_connected_ = true;
}

void Stream::RdmaFailed(const std::string& why) {
  if (state_ == State::kAttached && by_rdma_) {
    // Only the stream's own I/O thread may close it. Wake that thread, which then sees the failure.
    Arm();
    return;
  }
  // Only the connecting side decides to fall back to TCP. The listening side waits to be told.
  if (state_ != State::kUpgrading || !dialled_ || rdma_connected_) return;
  SendRdmaFailed(why);
  FallBack(why);
}

void Stream::OnSetupTimeout() {
  if (state_ == State::kUpgrading && dialled_ && !rdma_connected_) {
    return RdmaFailed("the RDMA connection attempt timed out");
  }
  Close("ERR_DWCP_TIMEOUT", "bulk stream " + remote_ + " did not join in time", ETIMEDOUT);
}

void Stream::SendRdmaFailed(const std::string& why) {
  FrameHeader header{};
  header.type = FrameType::kRdmaFailed;
  header.body_bytes = static_cast<uint32_t>(std::min<size_t>(why.size(), kRdmaReasonBytesMax));
  QueueFrame(header, reinterpret_cast<const uint8_t*>(why.data()));
}

void Stream::FallBack(const std::string& why) {
  engine_->ForgetRdma(this);
  rdma_.reset();
  link_->RdmaFellBack(why);
  if (link_->rdma_mode() == RdmaMode::kRequire) {
    Close("ERR_DWCP_UNSUPPORTED", "RDMA is required for bulk stream " + remote_ + ", but " + why);
    return;
  }
  state_ = State::kAttached;
  Arm();
}

void Stream::EnterRdma() {
  state_ = State::kAttached;
  by_rdma_ = true;
  rdma_connected_ = false;
  rdma_->Start();
  Arm();
}

// After the upgrade, any data or end-of-file on the TCP socket closes the stream and returns false.
bool Stream::SocketIsSilent() {
  uint8_t byte;
  const ssize_t got = recv(fd(), &byte, 1, MSG_DONTWAIT);
  if (got > 0) return Refuse("the peer sent TCP data after the switch to RDMA");
  if (got < 0 && (errno == EAGAIN || errno == EINTR)) return true;
  const int error_number = got == 0 ? ECONNRESET : errno;
  Close("ERR_DWCP_PEER_UNREACHABLE", "the peer closed bulk stream " + remote_, error_number);
  return false;
}

void Stream::OnRdma() {
  if (state_ != State::kAttached) return;
  if (is_close_requested_) {
    Close("ERR_DWCP_PEER_UNREACHABLE",
          "the peer asked to close the RDMA connection of bulk stream " + remote_, ECONNRESET);
    return;
  }
  if (!rdma_->Poll()) {
    const std::string why = rdma_->why();
    Close("ERR_DWCP_PEER_UNREACHABLE", "bulk stream " + remote_ + " broke: " + why, EIO);
    return;
  }
  UnpinSent();
  ReleaseSent();
  if (rdma_->readable() > 0) Read();
  if (state_ != State::kAttached) return;
  const bool has_begun = tx_ != nullptr || out_offset_ < out_bytes_;
  if (has_begun || acks_due_ || armed()) WriteRdma();
  // More data is waiting. Come back after the other streams have been served.
  if (state_ == State::kAttached && rdma_->readable() > 0) Arm();
}

void Stream::ReleaseSent() {
  while (sent_count_ > 0) {
    const Sent& first = sent_[sent_first_];
    if (rdma_ != nullptr && first.until > rdma_->completed()) return;
    ReleaseChunk(first.buffer);
    sent_first_ = (sent_first_ + 1) % kSentMax;
    sent_count_--;
  }
}

// Keeps the chunk's buffer until its work requests complete, because the NIC may still read it.
void Stream::PostedChunk() {
  sent_[(sent_first_ + sent_count_++) % kSentMax] = {rdma_->posted(), tx_};
  tx_ = nullptr;
  tx_offset_ = 0;
  tx_entry_ = 0;
}

bool Stream::WritesPages() const {
  if (tx_->source_pin == nullptr || tx_offset_ > 0) return false;
  FrameHeader header;
  return ReadHeader(tx_->meta, &header) == FrameError::kNone && tx_entry_ < header.map_entries;
}

// Posts one RDMA write per run of pages, as many as the send queue takes. All of them precede the
// chunk's frame, which announces them to the receiver.
size_t Stream::WritePages() {
  FrameHeader header;
  ReadHeader(tx_->meta, &header);
  size_t bytes = 0;
  for (; tx_entry_ < header.map_entries; tx_entry_++) {
    const MapEntry run = tx_->map()[tx_entry_];
    if (run.zero()) continue;
    const auto run_bytes = static_cast<uint32_t>(run.count() * kPageBytes);
    if (!rdma_->Write(*tx_->source_pin, uint64_t{run.first_page} * kPageBytes, run_bytes,
                      tx_->grant)) {
      break;
    }
    bytes += run_bytes;
  }
  return bytes;
}

// Writes until the send queue or the peer's ring is full. A completion or credit resumes writing.
void Stream::WriteRdma() {
  bool has_more = true;
  for (int turn = 0; turn < kFramesPerTurn && has_more && !engine_->wanted(); turn++) {
    const bool small = out_offset_ < out_bytes_;
    if (sent_count_ == kSentMax || (tx_ == nullptr && !small && !NextFrame())) {
      has_more = false;
      break;
    }
    // The transfer ended while this zero-copy chunk was being written. Drop the chunk without
    // sending the frame that would tell the receiver about its pages.
    if (tx_ != nullptr && tx_->source_pin != nullptr && tx_->released && tx_offset_ == 0) {
      PostedChunk();
      continue;
    }
    size_t bytes;
    if (tx_ != nullptr && WritesPages()) {
      bytes = WritePages();
      link_->counters().wire_bytes_sent += bytes;
    } else if (tx_ != nullptr) {
      bytes = rdma_->Post(tx_, tx_offset_);
      tx_offset_ += bytes;
      link_->Sent(bytes);
    } else {
      bytes = rdma_->PostCopy(out_.data() + out_offset_, out_bytes_ - out_offset_);
      out_offset_ += bytes;
      link_->Sent(bytes);
    }
    has_more = bytes > 0;
    if (tx_ != nullptr && tx_offset_ == tx_->frame_bytes()) PostedChunk();
  }
  // Update the epoll interest before releasing the lock, or it could undo another thread's Arm.
  Want(kOut, has_more);
  const bool is_up = [&] {
    Engine::Unlocked unlocked(engine_);
    return rdma_->Flush(sent_count_ > 0);
  }();
  if (!is_up) {
    Close("ERR_DWCP_PEER_UNREACHABLE", "bulk stream " + remote_ + " broke: " + rdma_->why(), EIO);
  }
}

}  // namespace dwcp
