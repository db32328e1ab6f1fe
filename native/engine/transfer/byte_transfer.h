// The two ends of a transfer that forwards the bytes of a local socket.
#pragma once
#include <array>
#include <memory>
#include <string>
#include <vector>

#include "engine/pollable.h"
#include "engine/transfer/transfer.h"

namespace dwcp {

// The local socket of a forwarded byte stream. Calls its owner when it is readable or writable.
class LocalSocket final : public Pollable {
 public:
  using Ready = void (*)(void* owner, uint32_t events);
  LocalSocket(Engine* engine, int fd, uint32_t interest, void* owner, Ready ready);
  void OnEvents(uint32_t events) override { ready_(owner_, events); }
  void Watch(uint32_t bit, bool wanted) { Want(bit, wanted); }
  void CloseDescriptor() { CloseFd(); }
  void Ignore() { StopPolling(); }

 private:
  void* owner_;
  Ready ready_;
};

class ByteSender final : public Sender {
 public:
  // Sends the bytes of a local socket. `listen_fd` listens at `path` and accepts one connection. If
  // `path` is empty, `listen_fd` is an already connected socket.
  ByteSender(Link* link, int handle, TransferName name, uint64_t window_bytes, int listen_fd,
             std::string path);
  ~ByteSender() override;
  // Compresses the bytes while the link encodes. The peer must support that.
  void AllowCompression() { allows_compression_ = true; }
  void WriteReturn(const uint8_t* bytes, size_t count);
  void Fail(const std::string& code, const std::string& message) override;
  SendCounters counters() const override;

 private:
  bool HasWork() override { return readable_ && !ended_; }
  bool Build(Buffer* buffer, Stream* stream) override;
  void Released(const Buffer& buffer) override;
  void Advanced() override;
  void OnListener();
  void Carry(int fd);
  void OnLocal(uint32_t events);
  void FlushReturn();
  void CloseSockets();

  std::unique_ptr<LocalSocket> listener_;
  std::unique_ptr<LocalSocket> local_;
  std::string path_;
  bool allows_compression_ = false;
  bool readable_ = false;
  bool ended_ = false;
  bool drained_ = false;
  uint64_t end_seq_ = 0;
  uint64_t local_bytes_ = 0;
  uint64_t compressed_bytes_ = 0;  // of `local_bytes_`
  uint64_t acked_bytes_ = 0;
  std::vector<uint8_t> return_;
};

class ByteReceiver final : public Receiver {
 public:
  // With `one_way`, this object only writes to `fd`, and another reader handles the reverse
  // direction.
  ByteReceiver(Link* link, int handle, TransferName name, uint64_t window_bytes, int fd,
               bool one_way = false);
  ~ByteReceiver() override;
  const char* Check(const FrameHeader& header, Buffer* buffer) override;
  bool Take(const FrameHeader& header, Buffer* buffer, const DecodedChunk& decoded_chunk) override;
  void Fail(const std::string& code, const std::string& message) override;
  // Reports that JavaScript has consumed this many of the bytes that the local program wrote back
  // to the socket, so that more of them may be read.
  void ReturnTaken(size_t bytes);

 private:
  void OnLocal(uint32_t events);
  void Flush();
  void ReadReturn();

  std::unique_ptr<LocalSocket> local_;
  std::array<Buffer*, kOutstandingMax> held_{};  // by sequence, until written in order
  size_t write_offset_ = 0;
  bool return_ended_ = false;
  size_t return_untaken_bytes_ = 0;
};

}  // namespace dwcp
