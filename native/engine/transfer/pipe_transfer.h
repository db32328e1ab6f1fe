// A byte transfer whose bytes JavaScript writes and reads itself, without a local socket. Each end
// copies the bytes once. An end that had to turn JavaScript away emits "pipeReady" when it can go
// on.
#pragma once
#include <sys/uio.h>

#include <array>
#include <string>
#include <vector>

#include "engine/transfer/transfer.h"

namespace dwcp {

// Bounds the time for which one write holds up JavaScript.
constexpr size_t kPipeChunkBytesMax = 1 << 20;

class PipeSender final : public Sender {
 public:
  using Sender::Sender;
  // Makes one chunk of the first bytes of `pieces`, and returns their number: 0 if the window is
  // full. Call it in a Turn. It releases the lock while it copies and encrypts.
  size_t Write(const std::vector<iovec>& pieces);
  void Fail(const std::string& code, const std::string& message) override;
  SendCounters counters() const override { return {}; }

 private:
  bool HasWork() override { return is_awaited_; }
  bool EncodesAhead() const override { return true; }
  bool Build(Buffer*, Stream*) override { return false; }
  void Released(const Buffer&) override {}
  void Advanced() override;
  size_t ChunkBytes() const;
  bool MayWrite() const;

  bool is_awaited_ = false;
};

class PipeReceiver final : public Receiver {
 public:
  PipeReceiver(Link* link, int handle, TransferName name, uint64_t window_bytes)
      : Receiver(link, handle, name, window_bytes, 0) {}
  ~PipeReceiver() override;
  // Copies the next bytes to `into`, and returns their number: 0 if none have arrived. Only then is
  // a chunk acknowledged. Call it in a Turn. It releases the lock while it copies.
  size_t Read(uint8_t* into, size_t capacity);
  const char* Check(const FrameHeader& header, Buffer* buffer) override;
  bool Take(const FrameHeader& header, Buffer* buffer, const DecodedChunk& decoded_chunk) override;
  void Fail(const std::string& code, const std::string& message) override;

 private:
  Buffer*& Next() { return held_[(core_.cumulative() + 1) % kOutstandingMax]; }

  std::array<Buffer*, kOutstandingMax> held_{};  // by sequence, until they are read
  size_t read_bytes_ = 0;                        // of the next chunk
  size_t ack_turn_ = 0;
  bool is_awaited_ = true;
};

}  // namespace dwcp
