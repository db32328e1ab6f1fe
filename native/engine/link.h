// The data connection to one peer: its streams, and the transfers from which they pull chunks.
#pragma once
#include <array>
#include <memory>
#include <string>
#include <vector>

#include "codec/chooser.h"
#include "codec/content.h"
#include "core/held_paths.h"
#include "core/pacing.h"
#include "core/staging_target.h"
#include "core/stream_share.h"
#include "crypto/link_keys.h"
#include "engine/content_exchange.h"
#include "engine/path_facts.h"
#include "engine/stream/rdma_path.h"
#include "engine/transfer/staging.h"
#include "engine/transfer/transfer.h"
#include "engine/tuning.h"

namespace dwcp {

class Engine;
class Stream;

constexpr size_t kReceiversMax = 64;
constexpr size_t kSendersMax = 64;

struct LinkCounters {
  uint64_t wire_bytes_sent = 0, wire_bytes_received = 0, chunks_sent = 0, chunks_reinjected = 0;
  uint64_t chunks_written = 0, chunks_duplicate = 0, chunks_corrupt = 0;
  // Frames that failed authentication, and repeated frames that were not retransmissions.
  uint64_t frames_forged = 0, frames_replayed = 0;
  uint64_t chunks_reencrypted = 0;
  // Bytes that the CPU copied between a region and chunk buffers. Zero-copy chunks add nothing
  // here.
  uint64_t region_copied_bytes = 0;
  // Zero-copy RDMA writes from region to region. A page that fails the receiver's digest check
  // counts as refused.
  uint64_t zero_copy_chunks = 0, zero_copy_written_bytes = 0, zero_copy_refused_pages = 0;
  // Queue pairs that failed with writes in flight, and those that the peer then confirmed
  // destroyed.
  uint64_t paths_held = 0, paths_gone = 0;
  // Times that a stream could have sent but found no chunk, or was held by the bandwidth limit.
  uint64_t idle_pulls = 0;
};

class Link {
 public:
  Link(Engine* engine, int id, uint64_t window_bytes, uint32_t chunk_bytes, uint32_t encoders)
      : engine_(engine),
        id_(id),
        window_bytes_(window_bytes),
        chunk_bytes_(chunk_bytes),
        pool_(chunk_bytes),
        staging_target_(kChunkFrameOverhead + chunk_bytes),
        chooser_(encoders),
        encoders_(encoders) {}

  Engine* engine() { return engine_; }
  int id() const { return id_; }
  uint64_t window_bytes() const { return window_bytes_; }
  uint32_t chunk_bytes() const { return chunk_bytes_; }
  const StreamShare& stream_share() const { return stream_share_; }
  uint64_t bytes_per_stream() const { return staging_target_.BytesPerStream(streams_.size()); }
  BufferPool& pool() { return pool_; }
  std::vector<Stream*>& streams() { return streams_; }
  LinkCounters& counters() { return counters_; }

  void Attach(Stream* stream);
  void StreamGone(Stream* stream);
  void SetMaxBandwidth(uint64_t bytes_per_sec);
  // The transfer's next `bytes` go first, and do not wait for the bandwidth limit, but count for
  // it.
  void Expedite(uint64_t transfer_id, uint64_t bytes);
  // Applies the settings to every stream, from the next chunk on. Returns 0, or the negative errno
  // of the first socket that rejected them. The other sockets are still changed.
  int Tune(const Tuning& tuning);
  const Tuning& tuning() const { return tuning_; }
  TuningProgress& tuning_progress() { return tuning_progress_; }
  // The kernel's figures for the oldest streams, `streams_max` at most.
  PathFacts Facts(size_t streams_max);
  // The policy applies from the next chunk that is built.
  void SetCodecPolicy(const CodecPolicy& policy);
  // No page is sent while a WireProbe is open. So none may open while pages are being sent, which
  // may be during a VM's downtime. It needs a TCP stream too.
  bool MayProbe() const;
  bool IsProbed() const;
  CodecChooser& chooser() { return chooser_; }
  bool encodes() const { return chooser_.policy().kind != CodecPolicy::Kind::kRaw; }
  // The content cache state, for both sending and receiving.
  ContentExchange& content() { return content_; }
  const std::shared_ptr<ContentFilter>& filter() const { return content_.filter(); }
  // Sets the keys for streams attached from now on. Null means unencrypted frames with a CRC.
  // Closes all existing streams; their unacknowledged chunks are re-encrypted when they are resent.
  // Returns false if this would turn encryption on or off while transfers are open. The caller must
  // hold the engine's lock (Engine::Guard).
  bool SetKeys(std::shared_ptr<LinkKeys> keys);
  // Sets the RDMA mode for streams that are attached from now on.
  void SetRdma(RdmaMode mode, const std::string& why_off, bool is_zero_copy) {
    rdma_mode_ = mode;
    is_zero_copy_ = is_zero_copy;
    zero_copy_fallback_.clear();
    zero_copy_refusal_.clear();
    rdma_fallback_.clear();
    if (!why_off.empty()) RdmaFellBack(why_off);
  }
  RdmaMode rdma_mode() const { return rdma_mode_; }
  // Whether both hosts support zero-copy RDMA writes into regions.
  bool is_zero_copy() const { return is_zero_copy_; }
  // Encryption rules out zero-copy writes, because the CPU must encrypt every page.
  bool MayUseZeroCopy() const { return is_zero_copy_ && keys_ == nullptr; }
  bool MayUseZeroCopyOverTcp() const { return keys_ == nullptr; }
  // Records why a transfer's pages are copied through the RDMA ring buffers instead of zero-copy.
  void ZeroCopyFellBack(const std::string& why) { zero_copy_fallback_ = why; }
  void PeerRefusedZeroCopy(const std::string& why) { zero_copy_refusal_ = "the peer says: " + why; }
  // Why zero-copy is not used. Gives both hosts' reasons, because the operator has to fix both.
  std::string zero_copy_fallback() const {
    const bool has_both = !zero_copy_fallback_.empty() && !zero_copy_refusal_.empty();
    return zero_copy_fallback_ + (has_both ? "; " : "") + zero_copy_refusal_;
  }
  size_t zero_copy_streams() const;
  // Closes every stream that uses RDMA. The caller must hold the engine's lock (Engine::Guard).
  void CloseRdmaStreams();
  Stream* FindByToken(const RdmaToken& token) const;
  // Sets `token` to the next failed RDMA queue pair whose destruction the peer must be asked to
  // confirm. Returns false if no such request is due.
  bool NextPathQuery(RdmaToken* token);
  void OnPathDestroyed(const RdmaToken& token);
  // Records that RDMA was requested but a stream fell back to TCP, or to copying its buffers.
  void RdmaFellBack(const std::string& why) {
    rdma_fallback_ = why;
    rdma_fallbacks_++;
  }
  const std::string& rdma_fallback() const { return rdma_fallback_; }
  uint64_t rdma_fallbacks() const { return rdma_fallbacks_; }
  void AddClosedRdmaCounters(const RdmaCounters& counters) { closed_rdma_counters_.Add(counters); }
  // Totals over the link's queue pairs, closed pairs included.
  RdmaCounters rdma_counters() const;
  size_t rdma_streams() const;
  // The encryption keys, or null. They cannot change while the caller holds the engine's lock, or
  // has released it temporarily through Engine::Unlocked.
  const std::shared_ptr<LinkKeys>& keys() const { return keys_; }
  // Re-encrypts a chunk that is about to be sent, if its key or nonce is stale. May release the
  // lock.
  bool ReencryptIfStale(Buffer* buffer);
  // How many chunks a sender may have built, or be building, ahead of the streams.
  size_t ahead_max() const { return streams_.size() + 2 * encoders_; }
  uint64_t in_flight_bytes() const { return staging_target_.in_flight_bytes(); }
  uint32_t encoders() const { return encoders_; }
  // The sender that an encode worker serves next; null if none has work and an open window.
  Sender* NextToEncode();
  // Returns the next chunk for this stream, or null. Transfers take turns, and each sends its
  // retransmissions first.
  Buffer* Pull(Stream* stream);
  // Returns the microseconds until the bandwidth limit allows another chunk, or 0. Wakes the
  // streams when the wait has just ended.
  uint64_t Unthrottle(uint64_t now_us);
  // All sent bytes count against the bandwidth limit, including acknowledgements.
  void Sent(uint64_t bytes) {
    counters_.wire_bytes_sent += bytes;
    bucket_.Take(bytes);
  }
  // Zero-copy RDMA pages count against the limit when their chunk asks for its window, because
  // further chunks are pulled before the pages are written.
  void Charge(uint64_t bytes) { bucket_.Take(bytes); }
  // Adds an acknowledged chunk's bytes to the totals of the link and of the stream that last sent
  // it.
  void Acked(const Buffer& buffer);
  // Periodic work: repeats unconfirmed requests to resend pages, updates the limit on bytes in
  // flight, and wakes idle streams.
  void Tick(uint64_t now_us);
  bool HasTransfers() const { return !senders_.empty() || HasReceivers(); }
  // Kick wakes every idle stream to look for work. KickOne is for events that occur with every
  // chunk: it wakes one stream, which wakes the next after it has taken a chunk.
  void Kick();
  void KickOne();

  bool AddSender(std::unique_ptr<Sender> sender);
  bool AddReceiver(std::unique_ptr<Receiver> receiver);
  void RemoveSender(int handle);
  void RemoveReceiver(int handle);
  Sender* FindSender(uint64_t transfer_id, uint32_t epoch);
  Receiver* FindReceiver(uint64_t transfer_id, uint32_t epoch);
  Receiver* receiver_at(size_t slot) { return receivers_[slot].get(); }
  void AckChanged(Receiver* receiver) { receiver->generation = ++generation_; }
  // Stores credit that arrives before its sender is opened. Without it, the new sender would send
  // one chunk and then wait a round trip.
  void StoreEarlyCredit(const TransferName& name, const AckState& ack);
  void Fail(const std::string& code, const std::string& message);

 private:
  void KickEncoders();

  Engine* engine_;
  int id_;
  uint64_t window_bytes_;
  uint32_t chunk_bytes_;
  BufferPool pool_;
  StagingTarget staging_target_;
  StreamShare stream_share_;
  Tuning tuning_;
  TuningProgress tuning_progress_;
  uint64_t acked_bytes_ = 0;
  size_t measured_turn_ = 0;
  PacingBucket bucket_;
  std::shared_ptr<LinkKeys> keys_;
  RdmaMode rdma_mode_ = RdmaMode::kOff;
  std::string rdma_fallback_;
  uint64_t rdma_fallbacks_ = 0;
  RdmaCounters closed_rdma_counters_;
  bool is_zero_copy_ = false;
  std::string zero_copy_fallback_;
  std::string zero_copy_refusal_;
  HeldPaths<RdmaToken> held_paths_;
  size_t query_turn_ = 0;
  void QueryPaths();
  void MeasureWire(uint64_t now_us);
  CodecChooser chooser_;
  uint32_t encoders_;
  ContentExchange content_;
  size_t encode_turn_ = 0;
  // The counters at the start of the current measuring interval. When it ends, the link's rate is
  // computed from them and reported to the codec chooser.
  struct {
    uint64_t at_us = 0, acked_bytes = 0, chunks = 0, starved_pulls = 0;
    uint64_t acked_before = 0;  // bytes acknowledged in the previous interval
  } interval_;
  uint64_t starved_pulls_ = 0;  // pulls that found no chunk although the window was open
  bool MayPull();
  bool MayPull(const Stream* stream);
  bool HasUrgentChunk(const Stream* stream);
  bool WakeUntunedStreams();
  // Whether some transfer is restricted to the oldest stream (Sender::UseOneStream).
  bool HasSingleStreamSender() const;
  bool HasReceivers() const;
  bool HasPageTransfers() const;
  bool throttled_ = false;
  uint64_t generation_ = 0;
  size_t turn_ = 0;
  size_t kick_turn_ = 0;
  std::vector<Stream*> streams_;
  std::vector<std::unique_ptr<Sender>> senders_;
  std::array<std::unique_ptr<Receiver>, kReceiversMax> receivers_{};
  // Flow-control credit that the peer granted for a transfer before this host opened its sender.
  struct EarlyCredit {
    TransferName name;
    uint64_t bytes;
  };
  std::array<EarlyCredit, kReceiversMax> early_credits_{};
  size_t early_turn_ = 0;
  LinkCounters counters_;
};

}  // namespace dwcp
