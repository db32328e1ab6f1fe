#include "disk/nbd_client.h"

#include <endian.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <system_error>
#include <utility>

#include "memory/tracking/process_hold.h"

namespace dwcp::disk {
namespace {

constexpr uint64_t kServerMagic = 0x4e42444d41474943;  // "NBDMAGIC"
constexpr uint64_t kOptionMagic = 0x49484156454f5054;  // "IHAVEOPT"
constexpr uint64_t kReplyMagic = 0x3e889045565a9;
constexpr uint32_t kRequestMagic = 0x25609513;
constexpr uint32_t kSimpleMagic = 0x67446698;
constexpr uint32_t kChunkMagic = 0x668e33ef;

constexpr uint32_t kOptionGo = 7, kOptionStructured = 8, kOptionContext = 10;
constexpr uint32_t kReplyAck = 1, kReplyError = 1u << 31;
constexpr uint16_t kCommandRead = 0, kCommandWrite = 1, kCommandDisconnect = 2, kCommandFlush = 3;
constexpr uint16_t kCommandZeros = 6, kCommandStatus = 7;
constexpr uint16_t kChunkDone = 1;
constexpr uint16_t kChunkNone = 0, kChunkData = 1, kChunkHole = 2, kChunkStatus = 5;
constexpr uint16_t kChunkError = 1 << 15;

// Limits on replies: an option reply holds a few names, and a block status reply as many extents as
// QEMU ever sends.
constexpr uint32_t kOptionBytesMax = 64 * 1024;
constexpr size_t kRepliesMax = 16;
constexpr uint32_t kStatusBytesMax = 16 << 20;
// The socket timeout. If the QEMU process is stopped (as by SIGSTOP), a request fails after the
// first timeout.
constexpr time_t kSilentSeconds = 30;
// While QEMU is running, a request may time out this often (half an hour in all). Flushing
// gigabytes to a slow disk takes minutes, and other requests wait behind the flush.
constexpr int kSilencesMax = 60;

void Append(std::vector<uint8_t>* to, const void* bytes, size_t count) {
  const auto* from = static_cast<const uint8_t*>(bytes);
  to->insert(to->end(), from, from + count);
}

void AppendText(std::vector<uint8_t>* to, const std::string& text) {
  const uint32_t bytes = htobe32(static_cast<uint32_t>(text.size()));
  Append(to, &bytes, sizeof bytes);
  Append(to, text.data(), text.size());
}

template <typename T>
T At(const uint8_t* bytes) {
  T value;
  std::memcpy(&value, bytes, sizeof value);
  return value;
}

[[noreturn]] void Throw(int error, const std::string& what) {
  throw std::system_error(error, std::generic_category(), "NBD: " + what);
}

}  // namespace

NbdClient::NbdClient(const std::string& socket_path, const std::string& export_name,
                     const std::string& context) {
  sockaddr_un address{};
  address.sun_family = AF_UNIX;
  if (socket_path.size() >= sizeof address.sun_path) Throw(ENAMETOOLONG, socket_path);
  std::memcpy(address.sun_path, socket_path.data(), socket_path.size());
  fd_ = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
  if (fd_ < 0) Throw(errno, "socket");
  const timeval patience{kSilentSeconds, 0};
  setsockopt(fd_, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);
  setsockopt(fd_, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof patience);
  try {
    if (connect(fd_, reinterpret_cast<sockaddr*>(&address), sizeof address) < 0) {
      Throw(errno, "connect to " + socket_path);
    }
    Negotiate(export_name, context);
  } catch (...) {
    close(fd_);
    throw;
  }
}

NbdClient::~NbdClient() {
  // Send NBD_CMD_DISC as a courtesy, and ignore any failure.
  if (!cancelled_) {
    try {
      Request(kCommandDisconnect, 0, 0);
    } catch (const std::system_error&) {
    }
  }
  close(fd_);
}

void NbdClient::Cancel() {
  cancelled_ = true;
  shutdown(fd_, SHUT_RDWR);
}

void NbdClient::Negotiate(const std::string& export_name, const std::string& context) {
  uint8_t greeting[18];
  Take(greeting, sizeof greeting);
  const bool known = be64toh(At<uint64_t>(greeting)) == kServerMagic &&
                     be64toh(At<uint64_t>(greeting + 8)) == kOptionMagic;
  // Bit 0 is NBD_FLAG_FIXED_NEWSTYLE, the only negotiation that this client supports.
  if (!known || (greeting[17] & 1) == 0)
    Broken("the server does not support fixed newstyle negotiation");
  const uint32_t flags = htobe32(3);  // NBD_FLAG_C_FIXED_NEWSTYLE | NBD_FLAG_C_NO_ZEROES
  Put(&flags, sizeof flags);

  Option(kOptionStructured, {});

  std::vector<uint8_t> asked;
  AppendText(&asked, export_name);
  const uint32_t one = htobe32(1);
  Append(&asked, &one, sizeof one);
  AppendText(&asked, context);
  const Replies chosen = Option(kOptionContext, asked);
  if (chosen.size() != 1 || chosen[0].size() < 4)
    Broken("the server does not support the requested metadata context");
  if (std::string(chosen[0].begin() + 4, chosen[0].end()) != context)
    Broken("the server selected a different metadata context");
  context_id_ = be32toh(At<uint32_t>(chosen[0].data()));

  asked.clear();
  AppendText(&asked, export_name);
  const uint16_t no_more = 0;
  Append(&asked, &no_more, sizeof no_more);
  for (const std::vector<uint8_t>& info : Option(kOptionGo, asked)) {
    const bool has_size = info.size() == 12 && At<uint16_t>(info.data()) == 0;
    if (has_size) size_bytes_ = be64toh(At<uint64_t>(info.data() + 2));
  }
  if (size_bytes_ == 0) Broken("the server did not report the export's size");
}

NbdClient::Replies NbdClient::Option(uint32_t option, const std::vector<uint8_t>& payload) {
  std::vector<uint8_t> request(16);
  const uint64_t magic = htobe64(kOptionMagic);
  const uint32_t words[2] = {htobe32(option), htobe32(static_cast<uint32_t>(payload.size()))};
  std::memcpy(request.data(), &magic, 8);
  std::memcpy(request.data() + 8, words, 8);
  Append(&request, payload.data(), payload.size());
  Put(request.data(), request.size());

  Replies replies;
  for (;;) {
    uint8_t head[20];
    Take(head, sizeof head);
    const uint32_t type = be32toh(At<uint32_t>(head + 12));
    const uint32_t bytes = be32toh(At<uint32_t>(head + 16));
    const bool fits = be64toh(At<uint64_t>(head)) == kReplyMagic &&
                      be32toh(At<uint32_t>(head + 8)) == option && bytes <= kOptionBytesMax;
    if (!fits) Broken("the server sent an invalid option reply");
    std::vector<uint8_t> body(bytes);
    Take(body.data(), bytes);
    if (type & kReplyError) Throw(ENOENT, "refused: " + std::string(body.begin(), body.end()));
    if (type == kReplyAck) return replies;
    if (replies.size() == kRepliesMax) Broken("the server sent too many replies to one option");
    replies.push_back(std::move(body));
  }
}

std::vector<Extent> NbdClient::Extents(uint64_t offset, uint64_t bytes) {
  Request(kCommandStatus, offset, static_cast<uint32_t>(std::min<uint64_t>(bytes, 1u << 31)));
  std::vector<Extent> extents;
  for (;;) {
    const Chunk chunk = NextChunk();
    if (chunk.type == kChunkStatus) {
      if (chunk.bytes < 12 || chunk.bytes % 8 != 4 || chunk.bytes > kStatusBytesMax) {
        Broken("a block status reply has an invalid length");
      }
      std::vector<uint8_t> body(chunk.bytes);
      Take(body.data(), body.size());
      if (be32toh(At<uint32_t>(body.data())) != context_id_)
        Broken("a block status reply has the wrong context id");
      for (size_t at = 4; at < body.size(); at += 8) {
        const uint32_t length = be32toh(At<uint32_t>(&body[at]));
        if (length == 0) Broken("a block status reply has an empty extent");
        extents.push_back({offset, length, be32toh(At<uint32_t>(&body[at + 4]))});
        offset += length;
      }
    } else if (chunk.type != kChunkNone || chunk.bytes != 0) {
      Broken("unexpected reply to a block status request");
    }
    if (chunk.flags & kChunkDone) break;
  }
  if (extents.empty()) Broken("a block status reply has no extents");
  return extents;
}

void NbdClient::Read(uint64_t offset, uint32_t bytes, uint8_t* to) {
  Request(kCommandRead, offset, bytes);
  uint64_t missing = bytes;
  for (;;) {
    const Chunk chunk = NextChunk();
    if (chunk.type == kChunkData || chunk.type == kChunkHole) {
      uint8_t head[12];
      const uint32_t head_bytes = chunk.type == kChunkData ? 8 : 12;
      if (chunk.bytes < head_bytes) Broken("a read reply is too short to contain its offset");
      Take(head, head_bytes);
      const uint64_t place = be64toh(At<uint64_t>(head)) - offset;
      const uint32_t count =
          chunk.type == kChunkData ? chunk.bytes - head_bytes : be32toh(At<uint32_t>(head + 8));
      if (place > bytes || count > bytes - place || count > missing)
        Broken("a read reply is outside the requested range");
      if (chunk.type == kChunkData) {
        Take(to + place, count);
      } else {
        std::memset(to + place, 0, count);
      }
      missing -= count;
    } else if (chunk.type != kChunkNone || chunk.bytes != 0) {
      Broken("unexpected reply to a read request");
    }
    if (chunk.flags & kChunkDone) break;
  }
  if (missing != 0) Broken("a read reply is incomplete");
}

void NbdClient::Write(uint64_t offset, uint32_t bytes, const uint8_t* from) {
  Request(from == nullptr ? kCommandZeros : kCommandWrite, offset, bytes);
  if (from != nullptr) Put(from, bytes);
  AwaitDone();
}

void NbdClient::Flush() {
  Request(kCommandFlush, 0, 0);
  AwaitDone();
}

void NbdClient::AwaitDone() {
  const Chunk chunk = NextChunk();
  const bool is_done = chunk.type == kChunkNone && chunk.bytes == 0 && (chunk.flags & kChunkDone);
  if (!is_done) Broken("unexpected reply to a write or flush request");
}

void NbdClient::Request(uint16_t type, uint64_t offset, uint32_t bytes) {
  uint8_t request[28] = {};
  const uint32_t magic = htobe32(kRequestMagic), length = htobe32(bytes);
  const uint16_t command = htobe16(type);
  const uint64_t cookie = htobe64(++cookie_), place = htobe64(offset);
  std::memcpy(request, &magic, 4);
  std::memcpy(request + 6, &command, 2);
  std::memcpy(request + 8, &cookie, 8);
  std::memcpy(request + 16, &place, 8);
  std::memcpy(request + 24, &length, 4);
  Put(request, sizeof request);
}

NbdClient::Chunk NbdClient::NextChunk() {
  uint8_t head[20];
  Take(head, 16);
  const uint32_t magic = be32toh(At<uint32_t>(head));
  const bool is_reply = magic == kChunkMagic || magic == kSimpleMagic;
  if (!is_reply || be64toh(At<uint64_t>(head + 8)) != cookie_)
    Broken("a reply does not match the pending request");
  if (magic == kSimpleMagic) {
    const auto error = static_cast<int>(be32toh(At<uint32_t>(head + 4)));
    if (error != 0) Throw(error, "QEMU reported an I/O error on the disk");
    return {kChunkDone, kChunkNone, 0};
  }
  Take(head + 16, 4);
  const Chunk chunk{be16toh(At<uint16_t>(head + 4)), be16toh(At<uint16_t>(head + 6)),
                    be32toh(At<uint32_t>(head + 16))};
  if (chunk.type & kChunkError) {
    uint8_t error[4];
    if (chunk.bytes < sizeof error) Broken("an error reply has no error code");
    Take(error, sizeof error);
    Throw(static_cast<int>(be32toh(At<uint32_t>(error))), "QEMU reported an I/O error on the disk");
  }
  return chunk;
}

void NbdClient::Put(const void* bytes, size_t count) {
  const auto* from = static_cast<const uint8_t*>(bytes);
  for (int silences = 0; count > 0;) {
    const ssize_t put = send(fd_, from, count, MSG_NOSIGNAL);
    if (put < 0 && errno == EINTR) continue;
    const int error = errno == EAGAIN ? ETIMEDOUT : errno;
    if (put < 0 && error == ETIMEDOUT && MayStillAnswer(++silences)) continue;
    if (put < 0) Throw(cancelled_ ? ECANCELED : error, "cannot send to the server");
    from += put;
    count -= static_cast<size_t>(put);
  }
}

void NbdClient::Take(void* bytes, size_t count) {
  auto* to = static_cast<uint8_t*>(bytes);
  for (int silences = 0; count > 0;) {
    const ssize_t got = recv(fd_, to, count, 0);
    if (got < 0 && errno == EINTR) continue;
    if (cancelled_) Throw(ECANCELED, "the request was cancelled");
    const int error = errno == EAGAIN ? ETIMEDOUT : errno;
    if (got < 0 && error == ETIMEDOUT && MayStillAnswer(++silences)) continue;
    if (got < 0) Throw(error, "the server does not answer");
    if (got == 0) Throw(ECONNRESET, "the server closed the connection");
    to += got;
    count -= static_cast<size_t>(got);
  }
}

bool NbdClient::MayStillAnswer(int silences) const {
  // `cookie_` is 0 during NBD negotiation, which does no disk I/O and so must not time out even
  // once.
  if (cookie_ == 0 || silences >= kSilencesMax) return false;
  ucred server{};
  socklen_t size = sizeof server;
  return getsockopt(fd_, SOL_SOCKET, SO_PEERCRED, &server, &size) == 0 && server.pid > 0 &&
         !IsStopped(server.pid);
}

void NbdClient::Broken(const char* what) const { Throw(EPROTO, what); }

}  // namespace dwcp::disk
