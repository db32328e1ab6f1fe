// A client that is no engine, and the invalid frames that it sends.
#pragma once
#include <arpa/inet.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>
#include <random>
#include <vector>

#include "engine/frame.h"
#include "engine/transfer/transfer_name.h"
#include "memory/page_kernels.h"
#include "memory/region.h"

namespace dwcp {

// A rogue client. Its socket blocks, with a timeout so that the engine cannot hang the test.
class RogueClient {
 public:
  explicit RogueClient(int port) : fd_(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0)) {
    const timeval limit{0, 200000};
    setsockopt(fd_, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit);
    setsockopt(fd_, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit);
    sockaddr_in address{};
    address.sin_family = AF_INET;
    address.sin_port = htons(static_cast<uint16_t>(port));
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    if (connect(fd_, reinterpret_cast<sockaddr*>(&address), sizeof address) < 0) CloseDescriptor();
  }
  RogueClient(RogueClient&& other) noexcept : fd_(other.fd_) { other.fd_ = -1; }
  RogueClient& operator=(RogueClient&&) = delete;
  ~RogueClient() { CloseDescriptor(); }

  void Send(const std::vector<uint8_t>& bytes) {
    if (fd_ >= 0 && send(fd_, bytes.data(), bytes.size(), MSG_NOSIGNAL) < 0) CloseDescriptor();
  }
  void Join() {
    uint8_t challenge[kHeaderBytes + kChallengeBytes];
    if (recv(fd_, challenge, sizeof challenge, MSG_WAITALL) < 0) return;
    FrameHeader join{};
    join.type = FrameType::kJoin;
    Send(Frame(join, {}));
  }
  static std::vector<uint8_t> Frame(FrameHeader header, const std::vector<uint8_t>& body) {
    header.body_bytes = static_cast<uint32_t>(body.size());
    std::vector<uint8_t> frame(kHeaderBytes + body.size());
    WriteHeader(frame.data(), header);
    std::copy(body.begin(), body.end(), frame.begin() + kHeaderBytes);
    PatchTag(frame.data(), Crc32c(HeaderCrc(frame.data()), body.data(), body.size()));
    return frame;
  }

 private:
  void CloseDescriptor() {
    if (fd_ >= 0) close(fd_);
    fd_ = -1;
  }
  int fd_;
};

// Builds an invalid frame that a joined peer could send, and that the engine must survive.
inline std::vector<uint8_t> DamagedFrame(std::mt19937_64& random, TransferName name,
                                         uint64_t page_count) {
  FrameHeader header{};
  header.transfer_id = name.id;
  header.epoch = name.epoch;
  header.seq = 1 + random() % 2000;
  if (random() % 6 == 0) {
    // A list of cached pages: either random bytes, or well-formed but false.
    header.type = FrameType::kContent;
    header.raw_bytes = static_cast<uint32_t>(random() % 4);
    header.seq = random() % 3;
    std::vector<uint8_t> piece(random() % 1100, static_cast<uint8_t>(random() % 3));
    for (uint8_t& byte : piece) byte ^= static_cast<uint8_t>(random() % 64 == 0 ? random() : 0);
    return RogueClient::Frame(header, piece);
  }
  if (random() % 4 == 0) {
    header.type = FrameType::kAck;
    header.seq = random() % 2 == 0 ? ~uint64_t{0} - random() % 4 : 100000;
    header.credit = random();
    return RogueClient::Frame(header, std::vector<uint8_t>(random() % 17 * 8, 0xff));
  }
  if (random() % 4 == 0) {
    // A zero-copy chunk that lies beyond the region or the window. Its pages must go nowhere.
    const bool is_outside = random() % 2 == 0;
    const MapEntry run{is_outside ? static_cast<uint32_t>(page_count - 1) : 0, 2};
    header.type = FrameType::kChunkZeroCopy;
    header.flags = kPagesFollow;
    if (!is_outside) header.seq = 1000000;
    header.map_entries = 1;
    header.raw_bytes = run.count() * kPageBytes;
    header.encoded_bytes = run.count() * kZeroCopyRecordBytes;
    std::vector<uint8_t> body(sizeof run + header.encoded_bytes);
    std::memcpy(body.data(), &run, sizeof run);
    std::vector<uint8_t> frame = RogueClient::Frame(header, body);
    frame.resize(frame.size() + header.raw_bytes, 0xee);
    return frame;
  }
  header.type = FrameType::kChunkPages;
  header.map_entries = 1 + random() % 3;
  std::vector<MapEntry> map(header.map_entries);
  uint32_t payload_pages = 0;
  for (uint32_t i = 0; i < header.map_entries; i++) {
    map[i] = {static_cast<uint32_t>(i * 8), static_cast<uint32_t>(1 + random() % 4)};
    payload_pages += map[i].count();
  }
  header.raw_bytes = header.encoded_bytes = payload_pages * kPageBytes;
  const uint64_t kind = random() % 10;
  if (kind == 0) map.back().first_page = static_cast<uint32_t>(page_count + random() % 2);
  if (kind == 1) map.back() = {0xffffffffu, 0x7fffffffu};
  if (kind == 2) map.back().count_and_zero |= 0x80000000u;
  if (kind == 3) header.raw_bytes = header.encoded_bytes = header.encoded_bytes - kPageBytes;
  if (kind == 4) header.seq = random() % 2 == 0 ? 0 : 1000000;
  // Kinds 7 to 9: page references without records, noise marked as compressed, a huge raw size.
  if (kind == 7) map[0].count_and_zero |= static_cast<uint32_t>(1 + random() % 2) << 28;
  // The noise claims LZ4, zstd or no known codec. A broken chain is not for the engine to survive:
  // later chunks build on it, so it fails the transfer.
  constexpr uint32_t kClaimedCodecs[] = {1, 2, 4};
  if (kind == 8) header.flags = kClaimedCodecs[random() % 3] << kCodecShift;
  if (kind == 9) header.raw_bytes = kChunkBytesMax - random() % 2 * kPageBytes;
  std::vector<uint8_t> body(map.size() * sizeof map[0] + payload_pages * kPageBytes, 0xee);
  std::memcpy(body.data(), map.data(), map.size() * sizeof map[0]);
  std::vector<uint8_t> frame = RogueClient::Frame(header, body);
  if (kind == 5) frame[kHeaderBytes + random() % body.size()] ^= 1u << random() % 8;
  if (kind == 6) frame[random() % kHeaderBytes] ^= 1u << random() % 8;
  if (random() % 4 == 0) frame.resize(random() % frame.size());
  return frame;
}

}  // namespace dwcp
