// Everything between us and one peer: the streams, and the transfers they pull from.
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
  uint64_t chunks_landed = 0, chunks_duplicate = 0, chunks_corrupt = 0;
  // A tag that did not hold; a frame that was here before and is no re-injection.
  uint64_t frames_forged = 0, frames_replayed = 0;
  uint64_t chunks_resealed = 0;
  // Bytes that the CPU, not a card, copied between a region and chunk buffers.
  uint64_t region_copied_bytes = 0;
  // Direct writes, by a card from region to region. A page that fails the receiver's check counts
  // as refused.
  uint64_t direct_chunks = 0, direct_landed_bytes = 0, direct_refused_pages = 0;
  // Queue pairs that went down with pages on their way, and those that the peer said were gone.
  uint64_t paths_held = 0, paths_gone = 0;
  // Pulls that found nothing to send, or were paced: the wire had room that nobody used.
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
  BufferPool& pool() { return pool_; }
  std::vector<Stream*>& streams() { return streams_; }
  LinkCounters& counters() { return counters_; }

  void Attach(Stream* stream);
  void StreamGone(Stream* stream);
  void SetMaxBandwidth(uint64_t bytes_per_sec);
  // On every stream and from the next chunk on. 0, or minus errno of the first socket that refused;
  // the others are tuned all the same.
  int Tune(const Tuning& tuning);
  const Tuning& tuning() const { return tuning_; }
  TuningProgress& tuning_progress() { return tuning_progress_; }
  // The kernel's figures for the oldest streams, `streams_max` at most.
  PathFacts Facts(size_t streams_max);
  // The policy applies from the next chunk that is built.
  void SetCodecPolicy(const CodecPolicy& policy);
  CodecChooser& chooser() { return chooser_; }
  bool encodes() const { return chooser_.policy().kind != CodecPolicy::Kind::kRaw; }
  // The content cache state, for both sending and receiving.
  ContentExchange& content() { return content_; }
  const std::shared_ptr<ContentFilter>& filter() const { return content_.filter(); }
  ContentSource* source() const { return content_.source(); }
  // Under a Guard. Streams that are attached from now on carry nothing that these keys did not
  // seal; null means frames with a CRC. Streams of the keys before end, and what they carried is
  // sealed anew when another one takes it over. False while transfers are open and would have to
  // change between the two kinds of frames.
  bool SetKeys(std::shared_ptr<LinkKeys> keys);
  // For streams that are attached from now on.
  void SetRdma(RdmaWish wish, const std::string& why_off, bool is_direct) {
    rdma_wish_ = wish;
    is_direct_ = is_direct;
    direct_fallback_.clear();
    direct_refusal_.clear();
    rdma_fallback_.clear();
    if (!why_off.empty()) RdmaFellBack(why_off);
  }
  RdmaWish rdma_wish() const { return rdma_wish_; }
  // Both sides know of cards that write into regions.
  bool is_direct() const { return is_direct_; }
  // Encryption rules out direct writes, because the CPU must seal every page.
  bool MayWriteDirectly() const { return is_direct_ && keys_ == nullptr; }
  // Pages of a transfer go through rings, though they might not.
  void DirectFellBack(const std::string& why) { direct_fallback_ = why; }
  void PeerRefusedDirect(const std::string& why) { direct_refusal_ = "the peer says: " + why; }
  // Both ends may have a reason, and the operator has to remove both.
  std::string direct_fallback() const {
    const bool has_both = !direct_fallback_.empty() && !direct_refusal_.empty();
    return direct_fallback_ + (has_both ? "; " : "") + direct_refusal_;
  }
  size_t direct_streams() const;
  // Under a Guard.
  void CloseRdmaStreams();
  Stream* FindByToken(const RdmaToken& token) const;
  // The next queue pair to ask the peer about. False when there is none right now.
  bool NextPathAsk(RdmaToken* token);
  void PathGone(const RdmaToken& token);
  // A stream is carried by its socket, or its memory is copied, though a queue pair was wanted.
  void RdmaFellBack(const std::string& why) {
    rdma_fallback_ = why;
    rdma_fallbacks_++;
  }
  const std::string& rdma_fallback() const { return rdma_fallback_; }
  uint64_t rdma_fallbacks() const { return rdma_fallbacks_; }
  void RdmaGone(const RdmaCounters& counters) { rdma_gone_.Add(counters); }
  // Totals over the link's queue pairs, closed pairs included.
  RdmaCounters rdma_counters() const;
  size_t rdma_streams() const;
  // The sealing keys, or null. The keys stay fixed while the caller holds the lock or is Outside.
  const std::shared_ptr<LinkKeys>& keys() const { return keys_; }
  // Makes a chunk that is about to be sent recognisable for the peer. May go Outside.
  bool Renew(Buffer* buffer);
  // How many chunks a sender may have built, or be building, ahead of the streams.
  size_t ahead_max() const { return streams_.size() + 2 * encoders_; }
  uint32_t encoders() const { return encoders_; }
  // The sender that an encode worker serves next; null when no sender has both work and room.
  Sender* NextToEncode();
  // The next chunk for this stream, re-injections first, transfers in turn; null when none may go.
  Buffer* Pull(Stream* stream);
  // 0, or microseconds until the bucket lets the next chunk go; kicks when it just did.
  uint64_t Unthrottle(uint64_t now_us);
  // Everything that goes out passes the bucket, acknowledgements included.
  void Sent(uint64_t bytes) {
    counters_.wire_bytes_sent += bytes;
    bucket_.Take(bytes);
  }
  // A chunk was acknowledged; it counts for the stream that carried it last.
  void Acked(const Buffer& buffer);
  // Once per tick: how much is worth staging, and whether somebody idle may pull.
  void Tick(uint64_t now_us);
  bool HasTransfers() const { return !senders_.empty() || HasReceivers(); }
  // There may be work: every idle stream asks again. KickOne wakes one, which wakes the next once
  // it took a chunk: for the events that come with every chunk.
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
  // A receiver grants its window before its sender is open: kept for it, or it would send one chunk
  // and wait for the answer.
  void HeardEarly(const TransferName& name, const AckState& ack);
  void Fail(const std::string& code, const std::string& message);

 private:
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
  RdmaWish rdma_wish_ = RdmaWish::kOff;
  std::string rdma_fallback_;
  uint64_t rdma_fallbacks_ = 0;
  RdmaCounters rdma_gone_;
  bool is_direct_ = false;
  std::string direct_fallback_;
  std::string direct_refusal_;
  HeldPaths<RdmaToken> held_paths_;
  size_t ask_turn_ = 0;
  void AskPaths();
  void MeasureWire(uint64_t now_us);
  CodecChooser chooser_;
  uint32_t encoders_;
  ContentExchange content_;
  size_t encode_turn_ = 0;
  // The counters at the start of the interval that is reported to the chooser next.
  struct {
    uint64_t at_us = 0, acked_bytes = 0, chunks = 0, hungry_pulls = 0;
    uint64_t acked_before = 0;  // in the interval before
  } interval_;
  uint64_t hungry_pulls_ = 0;  // found nothing, though more was to be sent and there was room
  bool MayPull();
  bool LeavesOut();
  // Some transfer keeps to the oldest stream.
  bool BindsOne() const;
  bool HasReceivers() const;
  bool throttled_ = false;
  uint64_t generation_ = 0;
  size_t turn_ = 0;
  size_t kick_turn_ = 0;
  std::vector<Stream*> streams_;
  std::vector<std::unique_ptr<Sender>> senders_;
  std::array<std::unique_ptr<Receiver>, kReceiversMax> receivers_{};
  // The last credits that came for senders that were not there.
  struct EarlyCredit {
    TransferName name;
    uint64_t bytes;
  };
  std::array<EarlyCredit, kReceiversMax> early_{};
  size_t early_turn_ = 0;
  LinkCounters counters_;
};

}  // namespace dwcp
