#include "qemu/multifd/channel.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <system_error>
#include <utility>

#include "qemu/stream_format.h"

namespace dwcp::qemu {
namespace {

// The thread reads another packet only below this. QEMU counts these pages as delivered.
constexpr size_t kWaitingPiecesMax = 3;

}  // namespace

MultifdChannel::MultifdChannel(int socket, std::function<void()> wake)
    : socket_(socket), wake_(std::move(wake)) {
  fcntl(socket_, F_SETFL, fcntl(socket_, F_GETFL) & ~O_NONBLOCK);
  try {
    thread_ = std::thread([this] { Run(); });
  } catch (const std::system_error&) {
    close(socket_);
    throw;
  }
}

MultifdChannel::~MultifdChannel() {
  {
    std::lock_guard<std::mutex> lock(mutex_);
    is_stopping_ = true;
  }
  has_room_.notify_one();
  ShutDown();
  thread_.join();
  close(socket_);
}

void MultifdChannel::ShutDown() { shutdown(socket_, SHUT_RDWR); }

std::optional<Piece> MultifdChannel::Take() {
  std::lock_guard<std::mutex> lock(mutex_);
  is_awaited_ = pieces_.empty();
  if (is_awaited_) return std::nullopt;
  Piece piece = std::move(pieces_.front());
  pieces_.pop_front();
  if (pieces_.size() < kWaitingPiecesMax) has_room_.notify_one();
  return piece;
}

void MultifdChannel::Reuse(PageQueue::Buffer buffer) {
  std::lock_guard<std::mutex> lock(mutex_);
  if (buffer != nullptr) free_buffers_.push_back(std::move(buffer));
}

std::optional<std::string> MultifdChannel::failure() {
  std::lock_guard<std::mutex> lock(mutex_);
  return failure_;
}

uint64_t MultifdChannel::waiting_bytes() {
  int unread = 0;
  uint64_t bytes = ioctl(socket_, FIONREAD, &unread) == 0 ? unread : 0;
  std::lock_guard<std::mutex> lock(mutex_);
  for (const Piece& piece : pieces_) bytes += piece.data_pages * kTargetPageBytes;
  return bytes;
}

void MultifdChannel::Run() {
  pthread_setname_np(pthread_self(), "dwcp-multifd");
  if (!ReadHeader(kMultifdHelloBytes, TokenKind::kMultifdHello)) return;
  while (ReadHeader(kMultifdPacketBytes, TokenKind::kMultifdPacket) && ReadPages()) {
    std::unique_lock<std::mutex> lock(mutex_);
    has_room_.wait(lock, [this] { return pieces_.size() < kWaitingPiecesMax || is_stopping_; });
    if (is_stopping_) return;
  }
}

bool MultifdChannel::ReadHeader(size_t bytes, TokenKind expected) {
  uint8_t header[kMultifdPacketBytes];
  if (!Read({{header, bytes}})) return false;
  if (token_.kind == expected) return true;
  const bool has_reason = token_.kind == TokenKind::kOpaque;
  return Fail(has_reason ? token_.text : "a multifd channel carries the state of a device");
}

bool MultifdChannel::ReadPages() {
  std::optional<PacketPlan> plan = PlanPacket(token_, [this] { return TakeBuffer(); });
  if (!plan) return Fail("a multifd channel carries compressed pages");
  if (!Read(plan->payload)) {
    // The page queue may still point into a buffer that it has handed back.
    for (Piece& piece : plan->pieces) Reuse(std::move(piece.buffer));
    return false;
  }
  std::unique_lock<std::mutex> lock(mutex_);
  for (Piece& piece : plan->pieces) pieces_.push_back(std::move(piece));
  const bool wakes = std::exchange(is_awaited_, false);
  lock.unlock();
  if (wakes) wake_();
  return true;
}

// Fills all parts, and shows them to the parser.
bool MultifdChannel::Read(std::vector<iovec> parts) {
  for (size_t at = 0; at < parts.size();) {
    msghdr message{};
    message.msg_iov = &parts[at];
    message.msg_iovlen = parts.size() - at;
    const ssize_t got = recvmsg(socket_, &message, MSG_WAITALL);
    if (got < 0 && errno == EINTR) continue;
    if (got <= 0) return false;
    for (auto left = static_cast<size_t>(got); left > 0;) {
      auto* bytes = static_cast<uint8_t*>(parts[at].iov_base);
      const size_t count = std::min(left, parts[at].iov_len);
      parser_.Feed(bytes, count);
      left -= count;
      parts[at] = {bytes + count, parts[at].iov_len - count};
      if (parts[at].iov_len == 0) at++;
    }
  }
  return true;
}

bool MultifdChannel::Fail(const std::string& why) {
  {
    std::lock_guard<std::mutex> lock(mutex_);
    failure_ = why;
  }
  wake_();
  return false;
}

PageQueue::Buffer MultifdChannel::TakeBuffer() {
  std::lock_guard<std::mutex> lock(mutex_);
  if (free_buffers_.empty()) return PageQueue::Buffer(new uint8_t[PageQueue::kBufferBytes]);
  PageQueue::Buffer buffer = std::move(free_buffers_.back());
  free_buffers_.pop_back();
  return buffer;
}

}  // namespace dwcp::qemu
