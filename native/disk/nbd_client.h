// An NBD client for an export of a local QEMU. Every call blocks, so use it on a worker thread.
#pragma once
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <string>
#include <vector>

namespace dwcp::disk {

// The NBD metadata context that reports holes, and its NBD_STATE_ZERO flag.
constexpr char kAllocation[] = "base:allocation";
constexpr uint32_t kReadsAsZero = 2;

// The status flags that QEMU's NBD server reports for a range of the disk, such as zero or dirty.
struct Extent {
  uint64_t offset;
  uint64_t bytes;
  uint32_t flags;
  uint64_t end() const { return offset + bytes; }
};

class NbdClient {
 public:
  // Connects and negotiates one metadata context, such as base:allocation or
  // qemu:dirty-bitmap:NAME. All methods throw std::system_error, with EPROTO if the server violates
  // the protocol.
  NbdClient(const std::string& socket_path, const std::string& export_name,
            const std::string& context);
  ~NbdClient();
  NbdClient(const NbdClient&) = delete;
  NbdClient& operator=(const NbdClient&) = delete;

  uint64_t size_bytes() const { return size_bytes_; }
  // The extent that has the byte at `offset`. Its neighbour may have the same flags. The answer may
  // be from an earlier request, though none from before this client's last write.
  Extent ExtentAt(uint64_t offset);
  void Read(uint64_t offset, uint32_t bytes, uint8_t* to);
  // A null `from` writes zeros, which the server may store as a hole.
  void Write(uint64_t offset, uint32_t bytes, const uint8_t* from);
  void Flush();
  // Any thread may cancel. A waiting call fails with ECANCELED.
  void Cancel();

 private:
  struct Chunk {
    uint16_t flags;
    uint16_t type;
    uint32_t bytes;
    uint64_t cookie;
  };

  void Negotiate(const std::string& export_name, const std::string& context);
  // The server's replies to an option, before the acknowledgement.
  using Replies = std::vector<std::vector<uint8_t>>;
  Replies Option(uint32_t option, const std::vector<uint8_t>& payload);
  void Request(uint16_t type, uint64_t offset, uint64_t bytes, uint16_t flags = 0);
  // The chunk must answer one of the last `pending` requests.
  Chunk NextChunk(uint64_t pending = 1);
  // Replaces `extents_`. Sends up to `requests` requests at once, each for the next `bytes`.
  void AskStatus(uint64_t offset, uint64_t bytes, uint16_t flags, uint64_t requests);
  std::vector<Extent> TakeExtents(const Chunk& chunk, uint64_t offset);
  void AwaitDone();
  void Put(const void* bytes, size_t count);
  void Take(void* bytes, size_t count);
  // Whether to keep waiting for the NBD server after `silences` socket timeouts.
  bool MayStillAnswer(int silences) const;
  [[noreturn]] void Broken(const char* what) const;

  int fd_ = -1;
  std::atomic<bool> cancelled_{false};
  uint64_t size_bytes_ = 0;
  uint32_t context_id_ = 0;
  uint64_t cookie_ = 0;
  const bool is_allocation_;
  // Extended headers have lengths of 64 bits. QEMU has them from 8.2 on.
  bool is_extended_ = false;
  std::vector<Extent> extents_;  // the last status, without gaps
};

}  // namespace dwcp::disk
