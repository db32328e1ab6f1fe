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
constexpr uint32_t kExtendedRequestMagic = 0x21e41c71, kExtendedChunkMagic = 0x6e8a278c;

constexpr uint32_t kOptionGo = 7, kOptionStructured = 8, kOptionContext = 10;
constexpr uint32_t kOptionExtended = 11;
constexpr uint32_t kReplyAck = 1, kReplyError = 1u << 31;
constexpr uint16_t kCommandRead = 0, kCommandWrite = 1, kCommandDisconnect = 2, kCommandFlush = 3;
constexpr uint16_t kCommandZeros = 6, kCommandStatus = 7;
constexpr uint16_t kOneExtent = 1 << 3, kHasPayload = 1 << 5;
constexpr uint16_t kChunkDone = 1;
constexpr uint16_t kChunkNone = 0, kChunkData = 1, kChunkHole = 2, kChunkStatus = 5;
constexpr uint16_t kChunkExtendedStatus = 6;
constexpr uint16_t kChunkError = 1 << 15;

// Limits on replies: an option reply holds a few names, and a block status reply as many extents as
// QEMU ever sends.
constexpr uint32_t kOptionBytesMax = 64 * 1024;
constexpr size_t kRepliesMax = 16;
constexpr uint32_t kStatusBytesMax = 16 << 20;
constexpr uint64_t kReadRequestBytesMax = 1 << 20;
// QEMU's main loop, and with it the guest's I/O, waits while it lists the extents of a request.
// Even a hole takes it time in a qcow2 image: up to a second for 16 TiB.
constexpr uint64_t kListedBytes = uint64_t{1} << 31, kHoleBytes = uint64_t{1} << 36;
// The longest request without extended headers, and how many requests QEMU takes at once.
constexpr uint64_t kCompactBytesMax = (uint64_t{1} << 32) - (1 << 20);
constexpr uint64_t kPendingMax = 16;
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
                     const std::string& context)
    : is_allocation_(context == kAllocation) {
  sockaddr_un address{};
  address.sun_family = AF_UNIX;
  if (socket_path.size() >= sizeof address.sun_path) Throw(ENAMETOOLONG, socket_path);
  std::memcpy(address.sun_path, socket_path.data(), socket_path.size());
  fd_ = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
  if (fd_ < 0) Throw(errno, "socket");
  const timeval timeout{kSilentSeconds, 0};
  setsockopt(fd_, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
  setsockopt(fd_, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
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

  try {
    Option(kOptionExtended, {});
    is_extended_ = true;
  } catch (const std::system_error& error) {
    if (error.code().value() != ENOENT) throw;
    Option(kOptionStructured, {});
  }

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

Extent NbdClient::ExtentAt(uint64_t offset) {
  if (extents_.empty() || offset < extents_.front().offset || offset >= extents_.back().end()) {
    const uint64_t far_bytes = is_extended_ ? size_bytes_ : kCompactBytesMax;
    const bool follows_hole = !extents_.empty() && offset == extents_.back().end() &&
                              (extents_.back().flags & kReadsAsZero) != 0;
    if (!is_allocation_) {
      // A bitmap is in QEMU's memory, and the last one is read while the VM is paused.
      AskStatus(offset, far_bytes, 0, kPendingMax);
    } else if (follows_hole) {
      AskStatus(offset, std::min(far_bytes, kHoleBytes), kOneExtent, 1);
    } else {
      AskStatus(offset, kListedBytes, 0, 1);
    }
  }
  return *std::partition_point(extents_.begin(), extents_.end(),
                               [offset](const Extent& each) { return each.end() <= offset; });
}

void NbdClient::AskStatus(uint64_t offset, uint64_t bytes, uint16_t flags, uint64_t requests) {
  std::vector<std::vector<Extent>> answers;
  const uint64_t first_cookie = cookie_ + 1;
  for (uint64_t at = offset; at < size_bytes_ && answers.size() < requests; at += bytes) {
    Request(kCommandStatus, at, std::min(bytes, size_bytes_ - at), flags);
    answers.emplace_back();
  }
  for (size_t pending = answers.size(); pending > 0;) {
    const Chunk chunk = NextChunk(answers.size());
    const uint64_t index = chunk.cookie - first_cookie;
    if (chunk.type == (is_extended_ ? kChunkExtendedStatus : kChunkStatus)) {
      answers[index] = TakeExtents(chunk, offset + index * bytes);
    } else if (chunk.type != kChunkNone || chunk.bytes != 0) {
      Broken("unexpected reply to a block status request");
    }
    if (chunk.flags & kChunkDone) pending--;
  }
  extents_.clear();
  for (const std::vector<Extent>& answer : answers) {
    // An answer may end early. The later ones are then asked for again.
    if (answer.empty() || answer.front().offset != offset) break;
    extents_.insert(extents_.end(), answer.begin(), answer.end());
    offset = answer.back().end();
  }
  if (extents_.empty()) Broken("a block status reply has no extents");
}

std::vector<Extent> NbdClient::TakeExtents(const Chunk& chunk, uint64_t offset) {
  // The head has the context's id, and each extent a length and flags. Extended headers double the
  // size of all three.
  const size_t word = is_extended_ ? 8 : 4;
  if (chunk.bytes < 3 * word || chunk.bytes % (2 * word) != word || chunk.bytes > kStatusBytesMax) {
    Broken("a block status reply has an invalid length");
  }
  std::vector<uint8_t> body(chunk.bytes);
  Take(body.data(), body.size());
  if (be32toh(At<uint32_t>(body.data())) != context_id_)
    Broken("a block status reply has the wrong context id");
  const auto word_at = [&](size_t at) -> uint64_t {
    return is_extended_ ? be64toh(At<uint64_t>(&body[at])) : be32toh(At<uint32_t>(&body[at]));
  };
  std::vector<Extent> extents;
  for (size_t at = word; at < body.size() && offset < size_bytes_; at += 2 * word) {
    const uint64_t length = std::min(word_at(at), size_bytes_ - offset);
    if (length == 0) Broken("a block status reply has an empty extent");
    extents.push_back({offset, length, static_cast<uint32_t>(word_at(at + word))});
    offset += length;
  }
  return extents;
}

void NbdClient::Read(uint64_t offset, uint32_t bytes, uint8_t* to) {
  // QEMU reads several requests at once, and answers one while storage works on the others.
  uint64_t requests = 0;
  for (uint64_t at = 0; at < bytes; at += kReadRequestBytesMax, requests++) {
    Request(kCommandRead, offset + at, std::min(kReadRequestBytesMax, bytes - at));
  }
  uint64_t missing = bytes;
  for (uint64_t pending = requests; pending > 0;) {
    const Chunk chunk = NextChunk(requests);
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
    if (chunk.flags & kChunkDone) pending--;
  }
  if (missing != 0) Broken("a read reply is incomplete");
}

void NbdClient::Write(uint64_t offset, uint32_t bytes, const uint8_t* from) {
  extents_.clear();
  const uint16_t flags = from != nullptr && is_extended_ ? kHasPayload : 0;
  Request(from == nullptr ? kCommandZeros : kCommandWrite, offset, bytes, flags);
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

void NbdClient::Request(uint16_t type, uint64_t offset, uint64_t bytes, uint16_t flags) {
  uint8_t request[32] = {};
  const uint32_t magic = htobe32(is_extended_ ? kExtendedRequestMagic : kRequestMagic);
  const uint16_t command[2] = {htobe16(flags), htobe16(type)};
  // A compact header ends after the first half of the last word.
  const uint64_t words[3] = {htobe64(++cookie_), htobe64(offset),
                             htobe64(is_extended_ ? bytes : bytes << 32)};
  std::memcpy(request, &magic, 4);
  std::memcpy(request + 4, command, 4);
  std::memcpy(request + 8, words, 24);
  Put(request, is_extended_ ? 32 : 28);
}

NbdClient::Chunk NbdClient::NextChunk(uint64_t pending) {
  uint8_t head[32];
  Take(head, is_extended_ ? 32 : 16);
  const uint32_t magic = be32toh(At<uint32_t>(head));
  const uint64_t cookie = be64toh(At<uint64_t>(head + 8));
  const bool is_reply =
      is_extended_ ? magic == kExtendedChunkMagic : magic == kChunkMagic || magic == kSimpleMagic;
  if (!is_reply || cookie_ - cookie >= pending) Broken("a reply does not match a pending request");
  if (magic == kSimpleMagic) {
    const auto error = static_cast<int>(be32toh(At<uint32_t>(head + 4)));
    if (error != 0) Throw(error, "QEMU reported an I/O error on the disk");
    return {kChunkDone, kChunkNone, 0, cookie};
  }
  if (!is_extended_)
    Take(head + 28, 4);
  else if (At<uint32_t>(head + 24) != 0)
    Broken("a reply is longer than 4 GiB");
  const Chunk chunk{be16toh(At<uint16_t>(head + 4)), be16toh(At<uint16_t>(head + 6)),
                    be32toh(At<uint32_t>(head + 28)), cookie};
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
