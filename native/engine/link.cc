#include "engine/link.h"

#include <algorithm>
#include <utility>

#include "engine/engine.h"
#include "engine/stream/stream.h"

namespace dwcp {
namespace {

constexpr uint64_t kWireIntervalUs = 400000;

}  // namespace

void Link::Attach(Stream* stream) {
  streams_.push_back(stream);
  stream->SetUnreadTimeout(tuning_.unread_timeout_ms);
  stream->SetUnsentLimit(stream_share_.UnsentBytes());
  stream->AcksDue();
}

void Link::StreamGone(Stream* stream) {
  streams_.erase(std::remove(streams_.begin(), streams_.end(), stream), streams_.end());
  for (auto& receiver : receivers_) {
    if (receiver) receiver->CloseWindows(stream->id());
  }
  uint32_t lost = 0;
  bool is_held = false;
  for (auto& sender : senders_) {
    lost += sender->StreamDown(stream->id());
    is_held = is_held || sender->HasHeldChunks(stream->id());
  }
  if (is_held) {
    counters_.paths_held++;
    held_paths_.Hold(stream->rdma_token(), stream->id());
  }
  if (lost > 0) Kick();
  QueryPaths();
}

void Link::QueryPaths() {
  held_paths_.KeepIf([this](int stream) {
    return std::any_of(senders_.begin(), senders_.end(),
                       [stream](const auto& sender) { return sender->HasHeldChunks(stream); });
  });
  if (held_paths_.empty() || streams_.empty()) return;
  // Wake a stream to send the query. Streams take turns, so that a stuck one cannot block it.
  streams_[query_turn_++ % streams_.size()]->Arm();
}

bool Link::NextPathQuery(RdmaToken* token) {
  if (held_paths_.empty()) return false;
  const std::optional<RdmaToken> due = held_paths_.NextQuery(Engine::NowUs());
  if (due) *token = *due;
  return due.has_value();
}

void Link::OnPathDestroyed(const RdmaToken& token) {
  const std::optional<int> stream = held_paths_.ConfirmDestroyed(token);
  if (!stream) return;
  for (auto& sender : senders_) sender->ReleaseHeldChunks(*stream);
  counters_.paths_gone++;
  Kick();
}

Stream* Link::FindByToken(const RdmaToken& token) const {
  for (Stream* stream : streams_) {
    if (stream->rdma_token() == token) return stream;
  }
  return nullptr;
}

void Link::CloseRdmaStreams() {
  const std::vector<Stream*> streams = streams_;
  for (Stream* stream : streams) {
    if (stream->by_rdma())
      stream->Close("ERR_DWCP_NATIVE",
                    "closed the queue pair because its RDMA memory could not be deregistered");
  }
}

size_t Link::zero_copy_streams() const {
  return static_cast<size_t>(std::count_if(
      streams_.begin(), streams_.end(), [](const Stream* each) { return each->is_zero_copy(); }));
}

bool Link::SetKeys(std::shared_ptr<LinkKeys> keys) {
  const bool is_other_kind = (keys == nullptr) != (keys_ == nullptr);
  if (is_other_kind && HasTransfers()) return false;
  while (!streams_.empty()) streams_.back()->Close("", "");
  keys_ = std::move(keys);
  return true;
}

bool Link::ReencryptIfStale(Buffer* buffer) {
  if (keys_ == nullptr) return true;
  const std::shared_ptr<Encryptor> encryptor(keys_, &keys_->encryptor);
  if (buffer->encryptor == encryptor && !encryptor->IsStale(buffer->nonce)) return true;
  counters_.chunks_reencrypted++;
  // Swap the buffer's encryptor before unlocking: an acknowledgement handler may read that field.
  const std::shared_ptr<Encryptor> former = std::exchange(buffer->encryptor, encryptor);
  Engine::Unlocked unlocked(engine_);
  return buffer->Reencrypt(former.get());
}

RdmaCounters Link::rdma_counters() const {
  RdmaCounters sum = closed_rdma_counters_;
  for (const Stream* stream : streams_) sum.Add(stream->rdma_counters());
  return sum;
}

size_t Link::rdma_streams() const {
  return static_cast<size_t>(std::count_if(streams_.begin(), streams_.end(),
                                           [](const Stream* each) { return each->by_rdma(); }));
}

void Link::SetMaxBandwidth(uint64_t bytes_per_sec) {
  bucket_.SetRate(bytes_per_sec, Engine::NowUs());
  Kick();
}

void Link::Expedite(uint64_t transfer_id, uint64_t bytes) {
  for (auto& sender : senders_) {
    if (sender->name().id == transfer_id) sender->Expedite(bytes);
  }
  Kick();
}

int Link::Tune(const Tuning& tuning) {
  tuning_ = tuning;
  chunk_bytes_ = tuning.chunk_bytes;
  pool_.SetChunkBytes(chunk_bytes_);
  staging_target_.SetChunkBytes(kChunkFrameOverhead + chunk_bytes_);
  int result = 0;
  for (Stream* stream : streams_) {
    stream->SetUnreadTimeout(tuning.unread_timeout_ms);
    const int error = stream->SetCongestion(tuning.congestion);
    if (result == 0) result = error;
  }
  tuning_progress_.Changed(Engine::NowUs(), streams_.size());
  Kick();
  return result;
}

PathFacts Link::Facts(size_t streams_max) {
  PathFacts facts;
  const size_t count = std::min(streams_max, streams_.size());
  for (size_t i = 0; i < count; i++) {
    // Always sample the oldest streams, because the caller compares counters between calls.
    facts.Add(streams_[i]->fd());
  }
  return facts;
}

void Link::SetCodecPolicy(const CodecPolicy& policy) {
  chooser_.SetPolicy(policy);
  if (encodes()) engine_->StartEncoders();
  Kick();
}

Sender* Link::NextToEncode() {
  for (size_t tried = 0; tried < senders_.size(); tried++) {
    Sender& sender = *senders_[encode_turn_++ % senders_.size()];
    if (sender.MayEncode()) return &sender;
  }
  return nullptr;
}

uint64_t Link::Unthrottle(uint64_t now_us) {
  if (!throttled_) return 0;
  const uint64_t wait_us = bucket_.WaitUs(now_us);
  if (wait_us > 0) return wait_us;
  throttled_ = false;
  Kick();
  return 0;
}

bool Link::HasSingleStreamSender() const {
  return std::any_of(senders_.begin(), senders_.end(),
                     [](const auto& sender) { return sender->uses_one_stream(); });
}

// Returns true if the link's settings just changed and an idle stream has not sent a chunk since.
// Wakes such streams, so that every stream soon tries the new settings.
bool Link::WakeUntunedStreams() {
  if (!tuning_progress_.IsFresh(Engine::NowUs()) || HasSingleStreamSender()) return false;
  bool found = false;
  for (Stream* stream : streams_) {
    if (stream->tuning.last_chunk_change == tuning_progress_.number() || stream->writes()) continue;
    if (!MayPull(stream)) continue;
    if (!stream->armed()) stream->Arm();
    found = true;
  }
  return found;
}

bool Link::HasUrgentChunk(const Stream* stream) {
  return std::any_of(senders_.begin(), senders_.end(), [stream](const auto& sender) {
    return sender->is_urgent() && sender->MayPull(stream);
  });
}

Buffer* Link::Pull(Stream* stream) {
  const bool has_urgent_chunk = HasUrgentChunk(stream);
  if (!has_urgent_chunk && !senders_.empty() && bucket_.WaitUs(Engine::NowUs()) > 0) {
    throttled_ = true;
    counters_.idle_pulls++;
    return nullptr;
  }
  if (stream->tuning.last_chunk_change == tuning_progress_.number() && WakeUntunedStreams())
    return nullptr;
  bool is_blocked_by_window = false;
  for (size_t tried = 0; tried < senders_.size(); tried++) {
    Sender& sender = *senders_[turn_++ % senders_.size()];
    if (has_urgent_chunk && !sender.is_urgent()) continue;
    bool reinjected = false;
    Buffer* buffer = sender.Pull(stream, &reinjected);
    if (buffer == nullptr) {
      is_blocked_by_window = is_blocked_by_window || sender.IsBlockedByWindow();
      continue;
    }
    counters_.chunks_sent++;
    if (reinjected) counters_.chunks_reinjected++;
    if (buffer->tuning == tuning_progress_.number() &&
        stream->tuning.last_chunk_change != buffer->tuning) {
      stream->tuning.last_chunk_change = buffer->tuning;
      // Other streams were paused so that this one could try the link's new settings. Wake them.
      Kick();
    }
    if (!ReencryptIfStale(buffer))
      sender.Fail("ERR_DWCP_CORRUPT",
                  "a chunk was corrupted in this host's memory before it was sent");
    return buffer;
  }
  // An urgent byte stream may turn out to be empty, and then the others have their turn.
  if (has_urgent_chunk) Kick();
  if (!is_blocked_by_window) {
    counters_.idle_pulls++;
    starved_pulls_++;
  }
  return nullptr;
}

void Link::Acked(const Buffer& buffer) {
  acked_bytes_ += buffer.wire_bytes();
  Stream* stream = engine_->stream(buffer.stream);
  if (stream == nullptr) return;
  stream->acked_bytes += buffer.wire_bytes();
  if (tuning_progress_.ConfirmsChange(buffer.tuning, stream->tuning)) {
    tuning_progress_.Acknowledged(Engine::NowUs(), &stream->tuning);
  }
}

// Reports the link's rate to the codec chooser. Acknowledgements come in bursts, so the interval is
// longer than a round trip.
void Link::MeasureWire(uint64_t now_us) {
  const uint64_t took_us = now_us - interval_.at_us;
  if (took_us < kWireIntervalUs) return;
  const uint64_t chunks = counters_.chunks_sent - interval_.chunks;
  const uint64_t starved_count = starved_pulls_ - interval_.starved_pulls;
  const uint64_t acked_bytes = interval_.at_us > 0 ? acked_bytes_ - interval_.acked_bytes : 0;
  if (interval_.at_us > 0 && chunks > 0) {
    // If throughput is still rising, as in TCP slow start, it is only a lower bound on capacity.
    const bool grows = acked_bytes > interval_.acked_before + interval_.acked_before / 4;
    chooser_.Acknowledged(acked_bytes, took_us, grows || starved_count * 2 > chunks);
  }
  interval_ = {now_us, acked_bytes_, counters_.chunks_sent, starved_pulls_, acked_bytes};
}

void Link::Tick(uint64_t now_us) {
  content_.Tick(now_us, HasPageTransfers());
  for (auto& receiver : receivers_) {
    if (!receiver) continue;
    receiver->Tick(now_us);
    receiver->refusals().Tick();
    if (!receiver->refusals().has_unsent()) continue;
    for (Stream* stream : streams_) stream->AcksDue();
  }
  // An interval must not include idle time, which would make the wire look slow.
  if (senders_.empty() || streams_.empty() || !encodes()) interval_ = {};
  if (senders_.empty() || streams_.empty()) return;
  QueryPaths();
  if (encodes()) MeasureWire(now_us);
  // Sample one stream per tick, round-robin. Sampling up to 512 each time would cost too much.
  Stream* measured = streams_[measured_turn_++ % streams_.size()];
  const Stream::Pace pace = measured->Measure();
  staging_target_.SetThreads(std::min(streams_.size(), engine_->io_threads()));
  staging_target_.Measure(now_us, acked_bytes_, pace.rtt_min_us);
  stream_share_.Measure(pace.bytes_per_sec);
  measured->SetUnsentLimit(stream_share_.UnsentBytes());
  const uint64_t lead_bytes = encodes() ? chooser_.lead_bytes() : 0;
  for (auto& sender : senders_) {
    sender->Tick(now_us);
    sender->LimitOutstanding(staging_target_.bytes() + lead_bytes + sender->waiting_bytes());
  }
  // Wake all streams. Usually only one is woken per chunk, and it may be stuck on a full socket.
  Kick();
}

bool Link::MayPull() {
  return std::any_of(senders_.begin(), senders_.end(),
                     [](const auto& sender) { return sender->MayPull(); });
}

bool Link::MayPull(const Stream* stream) {
  return std::any_of(senders_.begin(), senders_.end(),
                     [stream](const auto& sender) { return sender->MayPull(stream); });
}

// A worker that is woken in vain takes the engine's lock from the I/O threads.
void Link::KickEncoders() {
  const auto encodes_ahead = [](const auto& sender) { return sender->EncodesAhead(); };
  if (std::any_of(senders_.begin(), senders_.end(), encodes_ahead)) engine_->KickEncoders();
}

void Link::Kick() {
  KickEncoders();
  if (!MayPull()) return;
  for (Stream* stream : streams_) stream->Arm();
}

void Link::KickOne() {
  KickEncoders();
  if (!MayPull() || streams_.empty()) return;
  if (HasSingleStreamSender()) streams_.front()->Arm();
  for (size_t tried = 0; tried < streams_.size(); tried++) {
    Stream* stream = streams_[kick_turn_++ % streams_.size()];
    if (stream->armed() || !MayPull(stream)) continue;
    stream->Arm();
    return;
  }
}

bool Link::AddSender(std::unique_ptr<Sender> sender) {
  if (senders_.size() >= kSendersMax) return false;
  engine_->Register(sender.get(), id_);
  sender->LimitOutstanding(staging_target_.bytes());
  for (EarlyCredit& early : early_credits_) {
    if (early.bytes == 0 || !(early.name == sender->name())) continue;
    AckState ack;
    ack.credit_bytes = std::exchange(early.bytes, 0);
    sender->OnAck(ack);
  }
  senders_.push_back(std::move(sender));
  return true;
}

void Link::StoreEarlyCredit(const TransferName& name, const AckState& ack) {
  // The transfer has sent nothing yet, so an acknowledgement of chunks is for an earlier sender.
  if (ack.cumulative > 0 || ack.word_count > 0) return;
  for (const EarlyCredit& early : early_credits_) {
    // The same credit arrives on every stream, so store it only once.
    if (early.bytes > 0 && early.name == name) return;
  }
  early_credits_[early_turn_++ % early_credits_.size()] = {name, ack.credit_bytes};
}

bool Link::AddReceiver(std::unique_ptr<Receiver> receiver) {
  for (auto& slot : receivers_) {
    if (slot) continue;
    engine_->Register(receiver.get(), id_);
    AckChanged(receiver.get());
    slot = std::move(receiver);
    if (slot->takes_pages()) content_.Announce(slot->name());
    // Advertise our receive window now. Until the sender learns it, it may send only one chunk.
    for (Stream* stream : streams_) stream->AcksDue();
    return true;
  }
  return false;
}

void Link::RemoveSender(int handle) {
  for (auto it = senders_.begin(); it != senders_.end(); ++it) {
    if ((*it)->handle() != handle) continue;
    (*it)->Drop();
    const bool held_pages = (*it)->probes();
    senders_.erase(it);
    if (held_pages) Kick();
    return;
  }
}

void Link::RemoveReceiver(int handle) {
  for (auto& slot : receivers_) {
    if (!slot || slot->handle() != handle) continue;
    slot->Revoke();
    slot.reset();
  }
  for (Stream* stream : streams_) stream->AcksDue();
}

Sender* Link::FindSender(uint64_t transfer_id, uint32_t epoch) {
  for (auto& sender : senders_) {
    if (sender->name().id == transfer_id && sender->name().epoch == epoch) return sender.get();
  }
  return nullptr;
}

Receiver* Link::FindReceiver(uint64_t transfer_id, uint32_t epoch) {
  for (auto& slot : receivers_) {
    if (slot && slot->name().id == transfer_id && slot->name().epoch == epoch) return slot.get();
  }
  return nullptr;
}

bool Link::HasReceivers() const {
  return std::any_of(receivers_.begin(), receivers_.end(),
                     [](const auto& slot) { return slot != nullptr; });
}

bool Link::HasPageTransfers() const {
  const auto sends = [](const auto& sender) { return sender->sends_pages(); };
  const auto takes = [](const auto& slot) { return slot != nullptr && slot->takes_pages(); };
  return std::any_of(senders_.begin(), senders_.end(), sends) ||
         std::any_of(receivers_.begin(), receivers_.end(), takes);
}

void Link::Fail(const std::string& code, const std::string& message) {
  for (auto& sender : senders_) sender->Fail(code, message);
  for (auto& slot : receivers_) {
    if (slot) slot->Fail(code, message);
  }
}

}  // namespace dwcp
