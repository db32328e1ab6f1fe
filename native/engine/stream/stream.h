// One TCP connection of a link. After the join handshake it carries chunks and acknowledgements.
#pragma once
#include <array>
#include <deque>
#include <string>

#include "engine/frame.h"
#include "engine/link.h"
#include "engine/pollable.h"
#include "engine/stream/page_pipe.h"
#include "engine/stream/rdma_path.h"

namespace dwcp {

class Stream final : public Pollable {
 public:
  // kConnecting -> kJoining (challenge, join, accept) -> kJoined (waits for Attach) -> kAttached.
  // With RDMA enabled, kUpgrading comes before kAttached and ends with a queue pair or a fallback
  // to TCP.
  enum class State { kConnecting, kJoining, kJoined, kUpgrading, kAttached, kClosed };

  Stream(Engine* engine, IoLoop* loop, int id, int fd, bool dialled, std::string remote,
         uint64_t deadline_us);
  ~Stream() override;

  int id() const { return id_; }
  State state() const { return state_; }
  const std::string& remote() const { return remote_; }
  uint64_t deadline_us() const { return deadline_us_; }
  bool dialled() const { return dialled_; }
  bool announced() const { return announced_; }

  void SendJoin(const uint8_t* message, size_t bytes);
  void Attach(Link* link);
  // Idempotent: JavaScript is notified once. An empty `code` means an orderly close.
  void Close(const std::string& code, const std::string& message, int error_number = 0);
  void Arm() { Want(kOut, true); }
  bool armed() const { return Wants(kOut); }
  // Whether this stream is in the middle of sending a chunk of pages.
  bool writes() const { return tx_ != nullptr; }
  void AcksDue() {
    acks_due_ = true;
    Arm();
  }
  bool OwesAck() const;
  // Frees the pipe while the link has no transfer. Runs on this stream's I/O thread.
  void ReleaseIdlePipe() {
    if (tx_ == nullptr && !link_->HasTransfers()) pipe_.Close();
  }
  // TCP_INFO figures for this connection, or 0 while unknown. The rate is always 0 over RDMA.
  struct Pace {
    uint64_t rtt_min_us = 0;
    uint64_t bytes_per_sec = 0;
    uint64_t acked_bytes = 0;  // by the peer's kernel, since the connection began
  };
  Pace Measure() const;
  // Returns 0, or minus errno, as for an algorithm the kernel lacks. An empty name changes nothing.
  int SetCongestion(const std::string& name);
  // Sets TCP_USER_TIMEOUT: the stream closes if the peer is unreachable or does not read this long.
  void SetUnreadTimeout(uint32_t timeout_ms);
  void SetUnsentLimit(uint32_t bytes);
  void OnEvents(uint32_t events) override;
  // Whether this stream's data travels over an RDMA queue pair. The TCP socket then only signals
  // the stream's end.
  bool by_rdma() const { return by_rdma_; }
  RdmaCounters rdma_counters() const {
    return rdma_ == nullptr ? RdmaCounters{} : rdma_->counters();
  }
  // Callbacks from the RdmaPath; see stream_rdma.cc. Each may destroy the RdmaPath that calls it.
  void RdmaConnected();
  void RdmaAccepted(std::unique_ptr<RdmaPath> path);
  void RdmaFailed(const std::string& why);
  void RecordRdmaFallback(const std::string& why);
  uint32_t RdmaRingBytes() const;
  uint64_t RdmaGroup() const { return static_cast<uint64_t>(link_->id()); }
  RdmaPath* rdma() const { return rdma_.get(); }
  // Identifies this stream's queue pair on both hosts. All zeros if RDMA was not offered.
  const RdmaToken& rdma_token() const { return rdma_token_; }
  // Whether the link allows zero-copy chunks on this kind of stream.
  bool MayUseZeroCopy() const;
  // The peer's permission for this transfer to send zero-copy chunks, or null.
  const ZeroCopyGrant* GrantOf(const TransferName& name) const;
  // Whether either end of this stream may write pages straight into the other's memory with RDMA.
  bool is_zero_copy() const;
  // Called when the peer asks to destroy this stream's RDMA queue pair. Wakes the stream's I/O
  // thread, which then closes the stream.
  void RequestClose() {
    is_close_requested_ = true;
    Arm();
  }
  // Reads the data that has arrived over RDMA, and resumes writing. Runs on this stream's I/O
  // thread.
  void OnRdma();
  // Called when the setup deadline passes. An outgoing RDMA connection attempt fails; in any other
  // state the stream closes.
  void OnSetupTimeout();

  uint64_t acked_bytes = 0;  // acknowledged bytes of the chunks that this stream sent
  StreamTuning tuning;

 private:
  static constexpr uint32_t kIn = 1, kOut = 4;  // EPOLLIN, EPOLLOUT

  void Connected();
  template <typename Call>
  ssize_t Transfer(Call call);
  void Read();
  // Handles the result of a read. Returns false if it gave no bytes, and may then close the stream.
  bool Received(ssize_t got);
  bool ReadFollowingPages();
  void Write();
  ssize_t SendFrame();
  ssize_t SendFollowingPages();
  static bool IsSentByReference(const Buffer& chunk);
  ssize_t SendByReference();
  bool NextFrame();
  bool NextAck();
  bool NextRefusal();
  bool NextContent();
  bool NextGrant();
  bool NextPathQuery();
  bool NextWindowAnswer();
  bool NextRdmaChunk();
  bool OnWindowRequest();
  bool OnWindowAnswer();
  void UnpinSent();
  void ReleaseChunk(Buffer* buffer);
  bool OnHeader();
  bool OnBody();
  bool OnJoinFrame();
  bool OnAckFrame();
  bool OnRefusedFrame();
  bool OnRefusalsConfirmedFrame();
  bool OnContentFrame();
  bool DecodeChunk(Buffer* buffer, DecodedChunk* decoded);
  bool CheckChunk(Buffer* buffer) const;
  bool DecryptChunk(Buffer* buffer);
  bool OnChunk();
  bool WriteChunk(bool is_fresh);
  bool Refuse(const char* what);
  bool RejectForged();
  bool RejectReplayed();
  // Authenticates and decrypts a control frame in place.
  bool DecryptSmall();
  bool Corrupt(const std::string& message);
  void BeginRdma();
  bool OnRdmaFrame();
  bool OnRdmaOffer();
  bool OnZeroCopyFrame();
  bool OnPathFrame();
  std::string ReasonText() const;
  void SendRdmaFailed(const std::string& why);
  void FallBack(const std::string& why);
  void EnterRdma();
  bool SocketIsSilent();
  void WriteRdma();
  bool WritesPages() const;
  size_t WritePages();
  void PostedChunk();
  void ReleaseSent();
  void QueueFrame(FrameHeader header, const uint8_t* body);
  void FinishChunk();
  void DropBuffers();

  int id_;
  bool dialled_;
  bool announced_ = false;
  std::string remote_;
  uint64_t deadline_us_;
  State state_;
  Link* link_ = nullptr;
  // The link's encryption keys when this stream was attached. New keys close the stream, so a frame
  // need not say which keys it uses.
  std::shared_ptr<LinkKeys> keys_;

  uint8_t header_[kHeaderBytes];
  size_t header_bytes_read_ = 0;
  bool in_body_ = false;
  FrameHeader frame_{};
  size_t body_bytes_read_ = 0;
  Buffer* rx_ = nullptr;
  size_t following_bytes_ = 0;  // of the pages that follow the frame in `rx_`, not read yet
  alignas(8) uint8_t small_[kRefusedBytesMax + kEncryptionOverheadBytes];

  std::array<uint8_t, 4096> out_{};  // control frames waiting to be sent
  size_t out_bytes_ = 0, out_offset_ = 0;
  Buffer* tx_ = nullptr;
  size_t tx_offset_ = 0;
  PagePipe pipe_;
  std::unique_ptr<RdmaPath> rdma_;
  bool by_rdma_ = false;
  bool rdma_connected_ = false;  // dialler only: kRdmaReady is queued on the socket
  bool is_close_requested_ = false;
  RdmaToken rdma_token_{};
  uint32_t tx_entry_ = 0;  // the next map entry to post, in a zero-copy chunk
  // Zero-copy chunks that have asked for their windows. The peer answers in order, and the first
  // `answered_` have their answers.
  std::deque<Buffer*> asked_;
  size_t answered_ = 0;
  // Our answers to the peer's requests for windows, until they are sent.
  struct WindowAnswer {
    FrameHeader header;
    std::string body;
  };
  std::deque<WindowAnswer> answers_;
  // The outgoing transfers for which the peer takes zero-copy chunks.
  std::vector<std::pair<TransferName, ZeroCopyGrant>> grants_;
  // For each incoming transfer, what this stream last told the peer: whether it may write into the
  // transfer's memory.
  struct SentGrant {
    int handle = 0;
    TransferName name{};
    bool granted = false;
  };
  std::array<SentGrant, kReceiversMax> sent_grants_{};
  // Posted chunks that the NIC may still be reading. Each is held until `until` work requests have
  // completed.
  struct Sent {
    uint64_t until;
    Buffer* buffer;
  };
  static constexpr size_t kSentMax = 64;
  std::array<Sent, kSentMax> sent_{};
  size_t sent_first_ = 0, sent_count_ = 0;
  bool acks_due_ = false;
  uint64_t unacked_bytes_ = 0;  // bytes received since the last acknowledgement was sent
  std::array<uint64_t, kReceiversMax> ack_sent_{};
  std::array<uint8_t, kChallengeBytes> challenge_{};
};

}  // namespace dwcp
