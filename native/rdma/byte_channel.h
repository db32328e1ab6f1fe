// An ordered byte stream over one RDMA queue pair. The sender uses RDMA WRITE with immediate to
// write from registered memory into the receiver's ring buffer, and the immediate value notifies
// the receiver. Credits return by SEND. No call blocks, nothing is allocated after Create, and the
// sender never exceeds what the peer granted.
#pragma once
#include <sys/uio.h>

#include <memory>
#include <string>
#include <vector>

#include "rdma/memory_region.h"
#include "rdma/queue_pair.h"
#include "rdma/ring_window.h"

#if DWCP_HAS_VERBS
namespace dwcp {

struct ByteChannelLimits {
  // The largest size to try for the receive ring. It is halved until the ring can be locked in RAM.
  uint32_t ring_bytes = 4u << 20;
  uint32_t receives = 128;
  uint32_t sends = 64;
  // Queue pairs of one group share a protection domain, and thus their registered memory.
  uint64_t group = 0;
};

struct ByteChannelCounters {
  uint64_t work_requests = 0;  // writes and credits
  uint64_t doorbells = 0;      // calls that posted work requests to the NIC
  uint64_t completions = 0;    // completions of signalled sends
  uint64_t arrivals = 0;       // completions of receives
  uint64_t polls = 0;
  uint64_t written_bytes = 0;
  uint64_t copied_bytes = 0;  // the part written through the bounce buffer
  uint64_t zero_copy_requests = 0, zero_copy_bytes = 0;  // writes that bypassed the ring
  uint64_t flushed = 0;  // work requests that were flushed with an error
};

class ByteChannel {
 public:
  // A range of registered memory to send. Read posted() after passing it to Post, and leave the
  // memory unchanged until completed() reaches that value.
  struct Piece {
    const void* start;
    size_t bytes;
    uint32_t local_key;
  };
  static constexpr int kPiecesMax = 6;

  // Returns null and sets `why` on failure. The connection must already know its device.
  static std::unique_ptr<ByteChannel> Create(std::shared_ptr<Connection> connection,
                                             const ByteChannelLimits& limits, std::string* why);
  // Once this returns, the NIC no longer accesses any memory for this channel.
  ~ByteChannel();
  ByteChannel(const ByteChannel&) = delete;
  ByteChannel& operator=(const ByteChannel&) = delete;

  const RingGrant& grant() const { return grant_; }
  const std::shared_ptr<ProtectionDomain>& domain() const { return domain_; }
  // Takes the peer's description of its ring buffer. Returns false if that is invalid.
  bool Open(const RingGrant& peer);
  int fd() const { return completions_->fd(); }
  QueuePair& pair() { return *pair_; }

  // Queues as many bytes as fit and returns their number. Flush posts them to the NIC.
  size_t Post(const Piece* pieces, int count);
  // Like Post, but copies the bytes, so that the caller may reuse them at once.
  size_t PostCopy(const uint8_t* bytes, size_t count);
  // Queues a write into memory that the peer granted under `key`, bypassing the ring. The peer gets
  // no notice, but later posts arrive after it. Returns false if the send queue is full.
  bool PostZeroCopy(const Piece& piece, uint64_t address, uint32_t key);
  // Posts the queued work requests. Without `wants_completion` they may be unsignalled, and then
  // complete only with a later batch. Returns false if the channel is broken.
  bool Flush(bool wants_completion = false);
  // The totals of work requests queued and finished.
  uint64_t posted() const { return posted_; }
  uint64_t completed() const { return completed_; }

  // Handles all completions and arms fd() for the next. Returns false once the channel is broken.
  bool Poll();
  bool broken() const { return !why_.empty(); }
  const std::string& why() const { return why_; }
  size_t readable() const { return reader_.readable(); }
  // Copies out received bytes in order, and returns the freed ring space to the peer as credit.
  size_t Read(const iovec* parts, int count);
  // Ends the channel: moves the queue pair to the error state and polls, for a bounded time, until
  // every work request is back. Returns the number still outstanding: 0 unless the device fails.
  uint64_t Abort();
  const ByteChannelCounters& counters() const { return counters_; }

 private:
  static constexpr uint32_t kBatch = 8;
  static constexpr size_t kMessageBytesMax = 1 << 20;
  // A smaller partial write is not worth a work request, since the peer will soon free more space.
  static constexpr size_t kMessageBytesMin = 64 * 1024;
  static constexpr uint32_t kBounceBytes = 64 * 1024;
  static constexpr uint64_t kReceiveBit = uint64_t{1} << 63;
  static constexpr size_t kSlotBytes = 32;

  ByteChannel() = default;
  struct Unmap {
    size_t bytes;
    void operator()(uint8_t* start) const;
  };
  using Mapping = std::unique_ptr<uint8_t, Unmap>;
  static Mapping Map(size_t bytes);
  bool MapRing(std::string* why);
  size_t WritableBytesFor(size_t bytes) const;
  void Append(const Piece* pieces, int count, size_t bytes);
  uint64_t outstanding() const { return posted_ - completed_; }
  bool OnArrival(const ibv_wc& completion);
  void OnCompletion(const ibv_wc& completion);
  void Repost();
  void Credit();
  void Break(const std::string& why);

  // Members are destroyed in reverse, so the queue pair goes before the memory that it may touch.
  std::shared_ptr<Connection> connection_;
  std::shared_ptr<ProtectionDomain> domain_;
  std::shared_ptr<CompletionQueue> completions_;
  Mapping ring_, bounce_, slots_;
  std::shared_ptr<MemoryRegion> ring_region_, bounce_region_, slots_region_;
  std::unique_ptr<QueuePair> pair_;

  ByteChannelLimits limits_;
  RingGrant grant_, peer_;
  RingWriter writer_;
  RingReader reader_;
  bool open_ = false;
  std::string why_;

  uint64_t posted_ = 0, completed_ = 0;
  uint32_t unsignalled_ = 0;
  uint32_t pending_ = 0;
  ibv_send_wr requests_[kBatch];
  ibv_sge pieces_[kBatch][kPiecesMax];
  // The bounce buffer is a ring too. A copy's space is free once its work request has completed.
  struct Copied {
    uint64_t request;
    uint64_t end;
  };
  std::vector<Copied> copies_;
  size_t copies_first_ = 0, copies_count_ = 0;
  uint64_t bounce_written_ = 0, bounce_freed_ = 0;
  std::vector<uint32_t> taken_slots_;  // to be posted again
  std::vector<ibv_recv_wr> receives_;
  std::vector<ibv_sge> receive_pieces_;
  ByteChannelCounters counters_;
};

}  // namespace dwcp
#endif
