// Pages of a region: the map says which, zero pages are never bytes, each page is read once.
#include <algorithm>
#include <cstring>
#include <optional>

#include "codec/thread_time.h"
#include "engine/engine.h"
#include "engine/link.h"
#include "engine/transfer/map_writer.h"
#include "engine/stream/stream.h"
#include "engine/transfer/transfer.h"

namespace dwcp {
namespace {

constexpr size_t kBatchesMax = 64;
// Looking at zero pages costs time but no payload: a chunk of them ends here all the same, so that
// no stream waits long for the thread.
constexpr uint32_t kZeroPagesPerChunkMax = 8192;
constexpr uint32_t kEncodedPagesPerChunkMax = 1024;
// A batch that nothing else is under way with is spread over all streams, down to chunks of this
// many pages: each stream has but its share of the way, so one large chunk would be late. The first
// chunks after a change of the link have as many.
constexpr uint64_t kSpreadPagesMin = 8;
// After so many chunks that did not compress, the next is not expected to either. Fewer are found
// in any memory, and what follows them would be encoded in small groups.
constexpr uint8_t kRandomChunks = 4;

// Records that stand for a page by something that the receiver may lack.
bool MayLack(EntryKind kind) {
  return kind == EntryKind::kKnown || kind == EntryKind::kDelta || kind == EntryKind::kCopy;
}

}  // namespace

PageSender::PageSender(Link* link, int handle, TransferName name, uint64_t window_bytes,
                       std::shared_ptr<Region> region)
    : Sender(link, handle, name, window_bytes), region_(std::move(region)) {}

bool PageSender::Send(const PageSet& pages) {
  if (batches_.size() >= kBatchesMax) return false;
  if (failed_) return true;
  const uint64_t size = pages.Size();
  counters_.pending_pages += size;
  const bool spread = batches_.empty() && EncodesAhead();
  batches_.emplace_back(pages);
  const uint64_t streams = std::max<uint64_t>(1, link_->streams().size());
  if (spread)
    batches_.back().share_pages = std::max(kSpreadPagesMin, (size + streams - 1) / streams);
  if (size == 0 && staging_batch_ + 1 == batches_.size()) FinishStaging(core_.next() - 1);
  Advanced();
  link_->Kick();
  return true;
}

// Marks the current batch, and empty ones behind it, as staged up to `last_seq`.
void PageSender::FinishStaging(uint64_t last_seq) {
  do {
    batches_[staging_batch_].staged = true;
    batches_[staging_batch_].last_seq = last_seq;
    staging_batch_++;
  } while (staging_batch_ < batches_.size() && batches_[staging_batch_].pages.Size() == 0);
}

void PageSender::UsePolicy(const CodecPolicy& policy) {
  own_chooser_ = std::make_unique<CodecChooser>(link_->encoders());
  own_chooser_->SetPolicy(policy);
  if (EncodesAhead()) link_->engine()->StartEncoders();
}

CodecChooser& PageSender::chooser() const {
  return own_chooser_ != nullptr ? *own_chooser_ : link_->chooser();
}

bool PageSender::EncodesAhead() const { return chooser().policy().kind != CodecPolicy::Kind::kRaw; }

PageSender::Batch* PageSender::NextBatch() {
  if (resend_ == nullptr && refused_count_ > 0) {
    resend_ = std::make_unique<Batch>(*refused_);
    refused_->Clear();
    refused_count_ = 0;
  }
  if (resend_ != nullptr && !resend_->handed_out()) return resend_.get();
  // A page is in one batch once, and never on its way past a card that still writes it.
  if (staging_batch_ > 0 && direct_outstanding_ > 0) return nullptr;
  if (staging_batch_ == batches_.size() || batches_[staging_batch_].handed_out()) return nullptr;
  return &batches_[staging_batch_];
}

uint32_t PageSender::NextChunkBytes() {
  const uint32_t most = link_->chunk_bytes();
  if (link_->tuning_progress().TakeTrial()) {
    return std::min(most, static_cast<uint32_t>(kSpreadPagesMin * kPageBytes));
  }
  // Only what compresses gains from a large group.
  const bool gains = EncodesAhead() && random_chunks_ < kRandomChunks;
  return gains ? most : link_->stream_share().ChunkBytes(most);
}

// As many pages as a chunk holds, or as many as may be looked at where all are zero.
PageSender::Share PageSender::TakeShare(Batch* batch, uint32_t chunk_bytes) {
  if (!batch->left.empty()) {
    const Share share = batch->left.back();
    batch->left.pop_back();
    return share;
  }
  const uint32_t raw_pages_max = chunk_bytes / kPageBytes;
  const uint64_t fitting_max = all_zero_ ? std::max(raw_pages_max, kZeroPagesPerChunkMax)
                                         : std::max(raw_pages_max, pages_per_chunk_);
  const uint64_t pages_max = std::min(fitting_max, batch->share_pages);
  const uint64_t first = batch->cursor;
  for (uint64_t i = 0; i < pages_max && batch->cursor < batch->pages.page_count(); i++) {
    batch->cursor = batch->pages.Next(batch->cursor + 1);
  }
  return {first, batch->cursor};
}

bool PageSender::Build(Buffer* buffer, Stream* stream) {
  // Whatever goes unencoded is no base that a later delta could know of. They are large: what they
  // held is given back outside.
  std::shared_ptr<Baselines> baselines = std::move(baselines_);
  pages_per_chunk_ = 0;
  Batch* batch = NextBatch();
  if (auto pin = DirectPin(stream, batch)) {
    sent_.reset();
    BuildDirect(buffer, stream, std::move(pin));
    return true;
  }
  if (batch == resend_.get()) {
    sent_.reset();
  } else if (sent_ == nullptr && region_->coarse()) {
    sent_ = std::make_shared<SentPages>(page_count());
  }
  const std::shared_ptr<SentPages> sent = sent_;
  uint32_t unchanged = 0;
  const uint32_t chunk_bytes = NextChunkBytes();
  const Share share = TakeShare(batch, chunk_bytes);
  batch->building++;
  const uint64_t seq = core_.Reserve(kChunkFrameOverhead + chunk_bytes, stream->id());
  Keep(seq, buffer);
  // More than one chunk may be admissible: another thread may build the next meanwhile.
  link_->KickOne();
  const uint32_t raw_pages_max = chunk_bytes / kPageBytes;
  PageDigest* digests = stream->loop()->digests();
  EncodedPages built;
  uint64_t page = share.first;
  {
    Engine::Outside outside(link_->engine());
    baselines.reset();
    std::optional<SentPages::Notes> notes;
    if (sent != nullptr) notes.emplace(sent.get());
    MapWriter map(buffer->map());
    while (page < share.end && built.whole < raw_pages_max && !map.full()) {
      const uint64_t next = batch->pages.Next(page + 1);
      if (next < share.end) PrefetchPage(region_->page(next));
      if (IsZeroPage(region_->page(page))) {
        if (notes) notes->Forget(page);
        map.Add(page, true);
        built.zero++;
      } else {
        uint8_t* copy = buffer->payload + built.whole * kPageBytes;
        digests[built.whole] = CopyPageWithDigest(copy, region_->page(page));
        // The first page goes in any case, because a chunk is never empty.
        const bool goes = !notes || notes->Changed(page, copy) || page == share.first;
        if (goes) map.Add(page, false);
        (goes ? built.whole : unchanged)++;
      }
      page = next;
    }
    buffer->payload_bytes = buffer->raw_bytes = built.whole * kPageBytes;
    buffer->page_count = built.pages() + unchanged;
    Seal(buffer, seq, FrameType::kChunkPages, map.count(), 0, digests, link_->keys());
  }
  core_.Built(seq, buffer->frame_bytes());
  link_->counters().region_copied_bytes += buffer->raw_bytes;
  counters_.duplicate_pages += unchanged;
  Count(built);
  Built(batch, share, page);
  return true;
}

void PageSender::Count(const EncodedPages& built) {
  all_zero_ = built.zero == built.pages();
  random_chunks_ = built.random ? std::min<uint8_t>(random_chunks_ + 1, kRandomChunks) : 0;
  counters_.zero_pages += built.zero;
  counters_.duplicate_pages += built.known + built.copied;
  counters_.delta_pages += built.delta;
  (built.codec == Codec::kNone ? counters_.raw_pages : counters_.compressed_pages) += built.whole;
  counters_.raw_bytes += uint64_t{built.pages() - built.zero} * kPageBytes;
  named_pages_ += built.named();
}

void PageSender::Built(Batch* batch, const Share& share, uint64_t page) {
  batch->building--;
  if (page < share.end) batch->left.push_back({page, share.end});
  if (!batch->handed_out() || batch->building > 0) return;
  if (batch == resend_.get()) {
    resend_seq_ = core_.next() - 1;
    resend_.reset();
  } else {
    FinishStaging(core_.next() - 1);
  }
}

bool PageSender::AwaitsContent() {
  if (content_settled_) return false;
  const uint64_t now_us = Engine::NowUs();
  if (content_since_us_ == 0) content_since_us_ = now_us;
  if (link_->content().Awaits(name_, content_since_us_, now_us)) return true;
  content_settled_ = true;
  // What it cost is part of what this transfer costs.
  wire_bytes_ += link_->content().HeardBytes(name_);
  return false;
}

bool PageSender::MayEncode() {
  if (failed_ || retired_ || !EncodesAhead() || !HasWork() || AwaitsContent()) return false;
  // What is named by hash or base may be refused: no more of it than the receiver will remember.
  const uint64_t unsettled = refusals_told_ - refusals_heard_;
  if (named_pages_ - named_acked_ + unsettled > kNamedPagesMax) return false;
  return ready_.size() + encoding_ < link_->ahead_max() && HasRoom();
}

void PageSender::EncodeAhead(PageEncoder* encoder) {
  sent_.reset();
  CodecChooser& chooser = this->chooser();
  // It may be tuned while this chunk is built.
  const uint32_t chunk_bytes = NextChunkBytes();
  const uint64_t baseline_bytes = chooser.policy().baseline_bytes;
  if (baseline_bytes == 0) baselines_.reset();
  if (baseline_bytes > 0 && baselines_ == nullptr) {
    baselines_ = std::make_shared<Baselines>(region_, baseline_bytes);
    region_->SetKeeper(baselines_);
  }
  const std::shared_ptr<Baselines> baselines = baselines_;
  const std::shared_ptr<ContentFilter> filter = own_chooser_ == nullptr ? link_->filter() : nullptr;
  const CodecTrial trial = chooser.Next();
  // A link may get new keys meanwhile: the chunk is then sealed anew when a stream pulls it.
  const std::shared_ptr<LinkKeys> keys = link_->keys();
  Buffer* buffer = link_->pool().Take();
  Batch* batch = NextBatch();
  const Share share = TakeShare(batch, chunk_bytes);
  batch->building++;
  const uint64_t seq = core_.Reserve(kChunkFrameOverhead + chunk_bytes, -1);
  Keep(seq, buffer);
  const EncodeContext context{baselines.get(), filter.get(), seq, core_.cumulative(),
                              batch == resend_.get()};
  EncodedPages built;
  uint64_t page = share.first;
  uint64_t cpu_us, took_us;
  {
    Engine::Detached detached(link_->engine(), this);
    const uint64_t start_cpu_us = ThreadUs(), start_us = Engine::NowUs();
    encoder->Begin(buffer->map(), chunk_bytes, context);
    while (page < share.end && !encoder->full()) {
      const uint64_t next = batch->pages.Next(page + 1);
      if (next < share.end) PrefetchPage(region_->page(next));
      encoder->Add(page, region_->page(page));
      page = next;
    }
    built = encoder->Finish(trial, buffer->payload);
    buffer->payload_bytes = built.encoded_bytes;
    buffer->raw_bytes = built.raw_bytes;
    buffer->page_count = built.pages();
    buffer->named_pages = built.named();
    Seal(buffer, seq, FrameType::kChunkPages, built.map_entries,
         static_cast<uint32_t>(built.codec) << kCodecShift, nullptr, keys);
    cpu_us = ThreadUs() - start_cpu_us;
    took_us = Engine::NowUs() - start_us;
  }
  buffer->writers--;
  if (failed_) {
    if (buffer->released) link_->pool().Give(buffer);
    return;
  }
  link_->counters().region_copied_bytes += built.raw_bytes;
  // Small chunks say little, and random ones nothing, of a codec.
  if (!built.random && built.raw_bytes >= chunk_bytes / 2) {
    chooser.Encoded(trial, built.Cost(cpu_us), built.RivalCost(cpu_us), took_us);
  }
  const uint32_t pages = built.pages();
  pages_per_chunk_ = page < share.end ? pages : std::min(pages * 2, kEncodedPagesPerChunkMax);
  core_.Ready(seq, buffer->frame_bytes());
  ready_.push_back(seq);
  Count(built);
  Built(batch, share, page);
  link_->KickOne();
}

bool PageSender::OnRefused(uint64_t first, const uint32_t* pages, size_t count) {
  if (failed_) return true;
  // What lies between will be told again.
  if (first > refusals_heard_ + 1) return true;
  for (size_t i = static_cast<size_t>(refusals_heard_ + 1 - first); i < count; i++) {
    if (pages[i] >= page_count() || refusals_heard_ == named_pages_) return false;
    refusals_heard_++;
    if (baselines_ != nullptr) baselines_->Forget(pages[i]);
    if (link_->filter() != nullptr) link_->filter()->Refused();
    if (refused_ == nullptr) refused_ = std::make_unique<PageSet>(page_count());
    if (refused_->Has(pages[i])) continue;
    refused_->Add(pages[i]);
    refused_count_++;
    counters_.pending_pages++;
  }
  link_->Kick();
  return true;
}

void PageSender::Heard(const AckState& ack) {
  // Counted modulo what the frame holds; nobody refuses more than was named.
  const auto newer = static_cast<uint16_t>(ack.refused - static_cast<uint16_t>(refusals_told_));
  if (newer < 0x8000) refusals_told_ += newer;
}

void PageSender::Released(const Buffer& buffer) {
  counters_.pending_pages -= buffer.page_count;
  counters_.acked_bytes += uint64_t{buffer.page_count} * kPageBytes;
  named_acked_ += buffer.named_pages;
  if (buffer.direct != nullptr) direct_outstanding_--;
}

void PageSender::Advanced() {
  // What the receiver refused must have landed whole first.
  if (refusals_heard_ < refusals_told_ || refused_count_ > 0 || resend_ != nullptr ||
      resend_seq_ > core_.cumulative()) {
    return;
  }
  while (!batches_.empty() && batches_.front().staged &&
         batches_.front().last_seq <= core_.cumulative()) {
    batches_.pop_front();
    staging_batch_--;
    link_->engine()->Emit(Event{"batchAcked", handle_, "", "", 0, {}, {}});
  }
}

void PageSender::Fail(const std::string& code, const std::string& message) {
  if (failed_) return;
  failed_ = true;
  Drop();
  link_->engine()->Emit(Event{"sendFailed", handle_, code, message, 0, {}, {}});
}

SendCounters PageSender::counters() const {
  SendCounters counters = counters_;
  counters.wire_bytes = wire_bytes_;
  counters.baseline_bytes = baselines_ == nullptr ? 0 : baselines_->bytes();
  return counters;
}

const char* PageReceiver::Check(const FrameHeader& header, Buffer* buffer) {
  const bool is_direct = header.type == FrameType::kChunkDirect;
  if (is_direct && pins_.empty()) return "a doorbell for memory that nobody granted";
  if (is_direct && !IsPlain(header, buffer->map())) return "a doorbell for what no card writes";
  if (is_direct && core_.Holds(header.seq)) return "a second doorbell for the same pages";
  if (!is_direct && header.type != FrameType::kChunkPages) {
    return "a chunk of bytes for a transfer of pages";
  }
  const FrameError error = CheckMap(header, buffer->map(), region_->page_count());
  if (error != FrameError::kNone) return FrameErrorText(error);
  size_t named = 0;
  for (uint32_t i = 0; i < header.map_entries; i++) {
    const MapEntry entry = buffer->map()[i];
    if (MayLack(entry.kind()) || (is_direct && !entry.zero())) named += entry.count();
  }
  return refusals_.HasRoom(named) ? nullptr : "names more pages than it hears refusals of";
}

uint32_t PageReceiver::LandRun(uint64_t seq, uint64_t first, uint64_t end, bool zero,
                               const uint8_t* source, const PageDigest* digests) {
  static const PageDigest zero_digest = [] {
    alignas(64) const uint8_t zeros[kPageBytes] = {};
    return DigestPage(zeros);
  }();
  uint32_t admitted = 0;
  std::lock_guard<std::mutex> lock(StripeOf(first));
  for (uint64_t page = first; page < end; page++) {
    if (!core_.AdmitPage(page, seq)) continue;
    admitted++;
    if (zero) {
      region_->Clear(page);
      digests_.Set(page, zero_digest);
      continue;
    }
    const uint8_t* bytes = source + (page - first) * kPageBytes;
    digests_.Set(page, digests != nullptr ? digests[page - first] : DigestPage(bytes));
    region_->Write(page, bytes);
    if (link_->source() != nullptr) link_->source()->Landed(bytes, digests_[page]);
  }
  return admitted;
}

// The base is what landed here and still stands here; the result is built aside and checked, so
// that nothing but the page that the sender has is ever written.
PageReceiver::Landed PageReceiver::LandDelta(uint64_t seq, uint64_t page, const DeltaRecord& delta,
                                             uint8_t* built) {
  std::lock_guard<std::mutex> lock(StripeOf(page));
  if (!core_.MayAdmit(page, seq)) return Landed::kStale;
  if (digests_[page] != delta.base) return Landed::kMissing;
  region_->Read(page, built);
  if (DigestPage(built) != delta.base) return Landed::kMissing;
  ApplyDelta(built, delta.runs, delta.bytes);
  if (DigestPage(built) != delta.result) return Landed::kMissing;
  core_.AdmitPage(page, seq);
  region_->Write(page, built);
  digests_.Set(page, delta.result);
  return Landed::kHere;
}

PageReceiver::Landed PageReceiver::LandKnown(uint64_t seq, uint64_t page, const uint8_t* record,
                                             uint8_t* built) {
  ContentHash hash;
  std::memcpy(hash.data(), record, hash.size());
  const bool has = link_->source() != nullptr && link_->source()->Read(hash, built);
  std::lock_guard<std::mutex> lock(StripeOf(page));
  if (!core_.MayAdmit(page, seq)) return Landed::kStale;
  if (!has) return Landed::kMissing;
  core_.AdmitPage(page, seq);
  region_->Write(page, built);
  digests_.Set(page, DigestPage(built));
  return Landed::kHere;
}

// The other page is read as it stands, whatever is on its way to it, and checked to be the one
// that was meant.
PageReceiver::Landed PageReceiver::LandCopy(uint64_t seq, uint64_t page, const CopyRecord& copy,
                                            uint8_t* built) {
  bool has = copy.page < region_->page_count();
  if (has) {
    std::lock_guard<std::mutex> lock(StripeOf(copy.page));
    has = digests_[copy.page] == copy.digest;
    if (has) region_->Read(copy.page, built);
  }
  has = has && DigestPage(built) == copy.digest;
  std::lock_guard<std::mutex> lock(StripeOf(page));
  if (!core_.MayAdmit(page, seq)) return Landed::kStale;
  if (!has) return Landed::kMissing;
  core_.AdmitPage(page, seq);
  region_->Write(page, built);
  digests_.Set(page, copy.digest);
  return Landed::kHere;
}

bool PageReceiver::Take(const FrameHeader& header, Buffer* buffer, const Landing& landing) {
  uint64_t named = 0;
  uint64_t admitted = 0;
  std::vector<uint32_t>& missing = landing.decoder->missing();
  missing.clear();
  {
    Engine::Outside outside(link_->engine());
    const bool is_plain = landing.records == nullptr;
    const bool is_direct = header.type == FrameType::kChunkDirect;
    const uint8_t* source = is_plain ? buffer->payload : landing.records;
    const PageDigest* digests = is_plain ? landing.digests : nullptr;
    for (uint32_t i = 0; i < header.map_entries; i++) {
      const MapEntry entry = buffer->map()[i];
      const uint64_t end = entry.first_page + uint64_t{entry.count()};
      named += entry.count();
      if (MayLack(entry.kind())) {
        for (uint64_t page = entry.first_page; page < end; page++) {
          uint8_t* built = landing.decoder->page();
          Landed landed;
          if (entry.kind() == EntryKind::kKnown) {
            landed = LandKnown(header.seq, page, source, built);
            source += kKnownBytes;
          } else if (entry.kind() == EntryKind::kCopy) {
            landed = LandCopy(header.seq, page, ReadCopy(source), built);
            source += kCopyBytes;
          } else {
            const DeltaRecord delta = ReadDelta(source);
            landed = LandDelta(header.seq, page, delta, built);
            source += kDeltaHeaderBytes + delta.bytes;
          }
          if (landed == Landed::kHere) admitted++;
          if (landed == Landed::kMissing) missing.push_back(static_cast<uint32_t>(page));
        }
        continue;
      }
      for (uint64_t first = entry.first_page; first < end;) {
        const uint64_t next = std::min(end, (first / kStripePages + 1) * kStripePages);
        if (is_direct && !entry.zero()) {
          admitted += TakeWritten(header.seq, first, next, source, &missing);
          source += (next - first) * kDirectRecordBytes;
          first = next;
          continue;
        }
        admitted += LandRun(header.seq, first, next, entry.zero(), source, digests);
        if (!entry.zero()) {
          source += (next - first) * kPageBytes;
          if (digests != nullptr) digests += next - first;
        }
        first = next;
      }
    }
  }
  if (const int error = region_->error()) {
    // Never acknowledged: it may not be there.
    Fail("ERR_DWCP_STORAGE", std::string("the target of a disk: ") + std::strerror(error));
    return false;
  }
  counters_.landed_pages += admitted;
  counters_.refused_pages += missing.size();
  counters_.stale_pages += named - admitted - missing.size();
  counters_.landed_bytes += header.raw_bytes;
  if (header.type == FrameType::kChunkDirect) {
    link_->counters().direct_landed_bytes += header.raw_bytes;
    link_->counters().direct_refused_pages += missing.size();
  } else {
    link_->counters().region_copied_bytes += header.raw_bytes;
  }
  for (uint32_t i = 0; i < header.map_entries; i++) {
    const MapEntry entry = buffer->map()[i];
    news_.AddRange(entry.first_page, entry.count());
  }
  // Before the chunk counts as landed: its acknowledgement then carries their number.
  for (const uint32_t page : missing) refusals_.Add(page);
  core_.Landed(header.seq);
  return false;
}

void PageReceiver::TakeLanded(PageSet* pages) {
  pages->Union(news_);
  news_.Clear();
}

void PageReceiver::Fail(const std::string& code, const std::string& message) {
  if (failed_) return;
  failed_ = true;
  link_->engine()->Emit(Event{"receiveFailed", handle_, code, message, 0, {}, {}});
}

}  // namespace dwcp
