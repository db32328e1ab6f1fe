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
  // Returns one or more consecutive extents, starting at `offset`.
  std::vector<Extent> Extents(uint64_t offset, uint64_t bytes);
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
  };

  void Negotiate(const std::string& export_name, const std::string& context);
  // The server's replies to an option, before the acknowledgement.
  using Replies = std::vector<std::vector<uint8_t>>;
  Replies Option(uint32_t option, const std::vector<uint8_t>& payload);
  void Request(uint16_t type, uint64_t offset, uint32_t bytes);
  Chunk NextChunk();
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
};

}  // namespace dwcp::disk
