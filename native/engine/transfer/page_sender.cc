// Builds chunks from the pages of a region. Each page is read once, and a zero page takes only an
// entry in the chunk's map.
#include <algorithm>
#include <cstring>
#include <utility>

#include "codec/thread_time.h"
#include "engine/engine.h"
#include "engine/link.h"
#include "engine/stream/stream.h"
#include "engine/transfer/map_writer.h"
#include "engine/transfer/transfer.h"

namespace dwcp {
namespace {

// Zero pages add no payload but take time to scan. This limit keeps one chunk from occupying the
// I/O thread for long.
constexpr uint32_t kZeroPagesPerChunkMax = 8192;
constexpr uint32_t kEncodedPagesPerChunkMax = 1024;
// The smallest chunk, in pages, when a batch is split over all streams of an idle link. Each stream
// gets only part of the bandwidth, so sending the batch as one chunk would be slow. The first
// chunks after a change of link settings have this size too.
constexpr uint64_t kSpreadPagesMin = 8;
// After this many incompressible chunks in a row, assume that the next is incompressible too.
// Shorter runs occur in any memory, and reacting to them would shrink chunks that do compress.
constexpr uint8_t kRandomChunks = 4;
constexpr size_t kEarlyRefusalsMax = 1024;
constexpr uint64_t kPagesAhead = 8;

}  // namespace

PageSender::PageSender(Link* link, int handle, TransferName name, uint64_t window_bytes,
                       std::shared_ptr<Region> region, PageDigester digester)
    : Sender(link, handle, name, window_bytes),
      region_(std::move(region)),
      queue_(region_->queue().get()),
      digester_(std::move(digester)),
      batches_(region_->page_count()) {
  if (queue_ == nullptr) return;
  queue_watch_ =
      WakeupWatch::Open(link->engine(), queue_->sender_wakeup(), [link] { link->Kick(); });
  if (queue_watch_ == nullptr) Fail("ERR_DWCP_LIMIT", "the agent is out of file descriptors");
}

bool PageSender::Send(const PageSet& pages) {
  DWCP_CHECK(queue_ == nullptr, "a queue makes its own batches");
  if (batches_.full()) return false;
  if (failed_) return true;
  AddBatch(pages);
  Advanced();
  link_->Kick();
  return true;
}

void PageSender::ForgetSent(uint64_t first, uint64_t count) {
  if (sent_ == nullptr) return;
  for (uint64_t page = first; page < page_count() && page - first < count; page++)
    sent_->Forget(page);
}

// The peer opens its end only when it knows the stream's RAM blocks, and its credit shows that.
void PageSender::Refill() {
  if (failed_ || batches_.full() || !batches_.all_taken()) return;
  if (!core_.has_credit()) return;
  std::optional<uint64_t> last_sequence;
  if (batches_.all_in_chunks()) last_sequence = core_.next() - 1;
  if (const std::optional<PageSet> pages = queue_->Take(last_sequence)) AddBatch(*pages);
}

void PageSender::AddBatch(const PageSet& pages) {
  const uint64_t streams = std::max<uint64_t>(1, link_->streams().size());
  const uint64_t slice_pages =
      batches_.empty() && EncodesAhead()
          ? std::max(kSpreadPagesMin, (pages.Size() + streams - 1) / streams)
          : PageBatches::kNoSliceLimit;
  if (pages.Next(0) >= first_round_page_) {
    first_round_batches_++;
    first_round_page_ = std::max(first_round_page_, pages.End());
  } else {
    first_round_page_ = page_count() + 1;
  }
  if (references_ == nullptr && own_chooser_ == nullptr) OpenReferences();
  if (references_ != nullptr) references_->Queued(pages);
  batches_.Add(pages, slice_pages, core_.next() - 1);
}

void PageSender::OpenReferences() {
  const StorageIndexes indexes = link_->content().StorageIndexesOf(name_);
  const std::shared_ptr<ArrivedPages>& arrived = link_->content().arrived_pages();
  const std::optional<uint32_t> number = arrived ? arrived->FindVm(name_.id) : std::nullopt;
  if (indexes.empty() && !number) return;
  const SharingVm vm = number ? SharingVm{arrived, *number} : SharingVm{};
  references_ = std::make_unique<SentReferences>(vm, indexes, page_count());
  for (const auto& index : indexes) {
    if (region_->mapped()) index->Follow(region_);
  }
}

void PageSender::Tick(uint64_t now_us) {
  chains_.Tick(now_us);
  if (references_ == nullptr) return;
  const bool has_pages = !failed_ && batches_.pending_pages() > 0;
  // A chunk with references may still wait for the wire, so the backlog alone would be too little.
  const bool are_encoders_late = encoding_ > 0 && !chooser().HasLead(encoded_bytes());
  references_->Tick(now_us, {has_pages, EncodesAhead(), are_encoders_late, core_.next() - 1,
                             core_.cumulative(), chooser().policy().wire_bytes_per_sec});
}

void PageSender::UsePolicy(const CodecPolicy& policy) {
  own_chooser_ = std::make_unique<CodecChooser>(link_->encoders());
  own_chooser_->SetPolicy(policy);
  if (EncodesAhead()) link_->engine()->StartEncoders();
}

CodecChooser& PageSender::chooser() const {
  return own_chooser_ != nullptr ? *own_chooser_ : link_->chooser();
}

// A probe's result decides how the first chunk is encoded, and pages beside it would distort it.
bool PageSender::HasWork() {
  if (queue_ != nullptr) Refill();
  return batches_.HasWork() && !link_->IsProbed();
}

bool PageSender::EncodesAhead() const { return chooser().policy().kind != CodecPolicy::Kind::kRaw; }

uint32_t PageSender::NextChunkBytes() {
  const uint32_t most = link_->chunk_bytes();
  if (link_->tuning_progress().TakeTrial()) {
    return std::min(most, static_cast<uint32_t>(kSpreadPagesMin * kPageBytes));
  }
  // Only compressible pages gain from a large chunk.
  const bool is_compressible = EncodesAhead() && random_chunks_ < kRandomChunks;
  return is_compressible ? most : link_->stream_share().ChunkBytes(most);
}

// Takes as many pages as fit in a chunk, or many more if the last chunk had only zero pages.
// `stream` is null if it is not known yet.
PageSender::Slice PageSender::TakeSlice(uint32_t chunk_bytes, const Stream* stream) {
  const uint32_t raw_pages_max = chunk_bytes / kPageBytes;
  return batches_.Take(
      std::max(raw_pages_max, all_zero_ ? kZeroPagesPerChunkMax : pages_per_chunk_),
      stream == nullptr || stream->by_rdma() ? PageBatches::kAnyStream : stream->id());
}

uint64_t PageSender::Advance(const Slice& slice, uint64_t page) const {
  const uint64_t next = slice.After(page);
  if (next < slice.end && next != page + 1) PrefetchPage(PageBytes(next));
  // The test for a zero page mostly reads one cache line, and would wait for each.
  if (next + kPagesAhead < slice.end) __builtin_prefetch(PageBytes(next + kPagesAhead));
  return next;
}

std::shared_ptr<SentPages> PageSender::SentPagesFor(const Slice& slice) {
  // A later round may hold a page that is being resent, and either chunk could record it last.
  if (slice.is_resend && batches_.size() > std::max<uint64_t>(1, first_round_batches_)) {
    sent_.reset();
  } else if (sent_ == nullptr && region_->coarse()) {
    sent_ = std::make_shared<SentPages>(page_count(), digester_);
  }
  return sent_;
}

// SentPages must hash the very bytes that are sent, so a coarse region needs them in the buffer.
PayloadKind PageSender::BufferFor(const Stream* stream) const {
  const bool by_reference = link_->keys() != nullptr && !stream->by_rdma() && !region_->coarse();
  return by_reference ? PayloadKind::kCiphertext : PayloadKind::kAnything;
}

bool PageSender::Build(Buffer* buffer, Stream* stream) {
  // This path sends pages without updating the history. That is large, so it is moved to a local
  // variable and freed outside the engine's lock.
  std::shared_ptr<PageHistory> history = std::move(history_);
  pages_per_chunk_ = 0;
  if (MayBuildZeroCopy(stream)) {
    BuildZeroCopy(buffer, stream);
    return true;
  }
  const uint32_t chunk_bytes = NextChunkBytes();
  const Slice slice = TakeSlice(chunk_bytes, stream);
  const std::shared_ptr<SentPages> sent = SentPagesFor(slice);
  const bool may_skip = sent != nullptr && !slice.is_resend;
  uint32_t unchanged = 0;
  const uint64_t seq = core_.Reserve(kChunkFrameOverhead + chunk_bytes, stream->id());
  Keep(seq, buffer);
  // The window may allow more chunks, so wake another stream to build the next one in parallel.
  link_->KickOne();
  const uint32_t raw_pages_max = chunk_bytes / kPageBytes;
  // An encrypted chunk has a tag instead of a CRC.
  PageCrc* page_crcs = link_->keys() == nullptr ? stream->loop()->page_crcs() : nullptr;
  DWCP_CHECK(chunk_bytes <= buffer->capacity, "staging holds the pages of a chunk");
  EncodedPages built;
  uint64_t page = slice.first;
  {
    Engine::Unlocked unlocked(link_->engine());
    history.reset();
    MapWriter map(buffer->map());
    while (page < slice.end && built.whole < raw_pages_max && !map.full()) {
      const uint64_t next = Advance(slice, page);
      if (IsZeroPage(PageBytes(page))) {
        if (sent) sent->Forget(page);
        map.Add(page, true);
        built.zero++;
      } else if (may_skip && page != slice.first && sent->IsUnchanged(page, PageBytes(page))) {
        // Skip a page that is unchanged since it was last sent. The first page is never skipped,
        // because a chunk must not be empty.
        unchanged++;
      } else if (buffer->payload_kind == PayloadKind::kCiphertext) {
        buffer->sources.push_back(PageBytes(page));
        built.whole++;
        map.Add(page, false);
      } else {
        uint8_t* copy = buffer->payload + built.whole * kPageBytes;
        // The guest goes on writing, so everything else reads this copy.
        std::memcpy(copy, PageBytes(page), kPageBytes);
        if (page_crcs != nullptr) page_crcs[built.whole] = CrcOfPage(copy);
        if (sent) sent->Record(page, copy);
        built.whole++;
        map.Add(page, false);
      }
      page = next;
    }
    buffer->payload_bytes = buffer->raw_bytes = built.whole * kPageBytes;
    buffer->page_count = built.pages() + unchanged;
    buffer->may_sources_change = queue_ == nullptr;
    if (buffer->payload_kind == PayloadKind::kCiphertext) map.MakeEven();
    FinishFrame(buffer, seq, FrameType::kChunkPages, map.count(), 0, page_crcs, link_->keys());
  }
  core_.Built(seq, buffer->frame_bytes());
  link_->counters().region_copied_bytes += buffer->raw_bytes;
  counters_.duplicate_pages += unchanged;
  Count(built);
  batches_.Built(slice, page, buffer->refusable_pages, core_.next() - 1);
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
}

bool PageSender::AwaitsContent() {
  if (content_settled_) return false;
  const uint64_t now_us = Engine::NowUs();
  if (content_since_us_ == 0) content_since_us_ = now_us;
  if (link_->content().IsAwaitingSummary(name_, content_since_us_, now_us)) return true;
  content_settled_ = true;
  // The peer sent a list of the pages in its cache. Count that list as part of this transfer's
  // network traffic.
  wire_bytes_ += link_->content().ReceivedSummaryBytes(name_);
  return false;
}

bool PageSender::MayEncode() {
  const bool has_work = !failed_ && !retired_ && EncodesAhead() && HasWork() && !AwaitsContent();
  // While storage is full, chunks get no references. Build only enough to keep the link busy.
  const bool is_storage_full = references_ != nullptr && references_->is_full();
  const size_t ahead_max = is_storage_full ? 1 : link_->ahead_max();
  if (batches_.pending_pages() == 0) chunks_in_a_row_ = 0;
  if (!has_work || !batches_.MaySendRefusable()) return false;
  const bool has_capacity = ready_.size() + encoding_ < ahead_max && HasCapacity();
  if (!has_capacity && !is_storage_full) was_link_full_ = true;
  return has_capacity;
}

uint64_t PageSender::encoded_bytes() const {
  const uint64_t reserved_bytes = encoding_ * (kChunkFrameOverhead + link_->chunk_bytes());
  const uint64_t bytes = core_.outstanding_bytes();
  return bytes - std::min(bytes, reserved_bytes);
}

uint64_t PageSender::backlog_bytes() const {
  const uint64_t bytes = encoded_bytes();
  return bytes - std::min(bytes, waiting_bytes());
}

void PageSender::EncodeAhead(PageEncoder* encoder) {
  sent_.reset();
  CodecChooser& chooser = this->chooser();
  // Read the chunk size once, because the link's settings may change while this chunk is built.
  const uint32_t chunk_bytes = NextChunkBytes();
  // Send deltas and references to duplicate pages only under a secret key. Otherwise the receiver
  // could not verify the rebuilt pages.
  if (!digester_.is_secret() || chooser.policy().kind != CodecPolicy::Kind::kAdaptive) {
    history_.reset();
  } else if (history_ == nullptr) {
    history_ = std::make_shared<PageHistory>(page_count(), hashed_pages_max_, digester_);
  }
  const std::shared_ptr<PageHistory> history = history_;
  const std::shared_ptr<ContentFilter> cache = own_chooser_ == nullptr ? link_->filter() : nullptr;
  ChunkReferences filter = references_ ? references_->NextFilter(cache) : ChunkReferences(cache);
  const uint64_t backlog = backlog_bytes();
  // Encoders that are faster than the link would have gained a lead by now.
  if (chooser.HasLead(backlog)) chunks_in_a_row_ = 0;
  if (was_link_full_ || ++chunks_in_a_row_ > 2 * link_->ahead_max())
    chooser.AdjustBias(was_link_full_);
  if (std::exchange(was_link_full_, false)) chunks_in_a_row_ = 0;
  CodecChoice choice = chooser.Next(backlog - std::min(backlog, link_->in_flight_bytes()));
  ChainEncoder* chain = chains_.Lend(&choice);
  // If the link gets new keys meanwhile, the chunk is re-encrypted when a stream pulls it.
  const std::shared_ptr<LinkKeys> keys = link_->keys();
  Buffer* buffer = link_->pool().Take();
  const Slice slice = TakeSlice(chunk_bytes, nullptr);
  const uint64_t seq = core_.Reserve(kChunkFrameOverhead + chunk_bytes, -1);
  Keep(seq, buffer);
  EncodeContext context{history.get(), &filter, seq, core_.cumulative(), slice.is_resend};
  if (filter.shares_pages()) context.crcs = &buffer->offered_pages;
  EncodedPages built;
  uint64_t page = slice.first;
  uint64_t cpu_us, took_us;
  {
    Engine::Detached detached(link_->engine(), this);
    const uint64_t start_cpu_us = ThreadUs(), start_us = Engine::NowUs();
    encoder->Begin(buffer->map(), chunk_bytes, context);
    while (page < slice.end && !encoder->full()) {
      const uint64_t next = Advance(slice, page);
      filter.At(page);
      encoder->Add(page, PageBytes(page));
      page = next;
    }
    built = encoder->Finish(choice, chain, buffer->payload);
    buffer->payload_bytes = built.encoded_bytes;
    buffer->raw_bytes = built.raw_bytes;
    buffer->page_count = built.pages();
    buffer->refusable_pages = built.refusable();
    FinishFrame(buffer, seq, FrameType::kChunkPages, built.map_entries,
                static_cast<uint32_t>(built.codec) << kCodecShift, nullptr, keys);
    cpu_us = ThreadUs() - start_cpu_us;
    took_us = Engine::NowUs() - start_us;
  }
  buffer->writers--;
  chains_.Return(chain);
  if (failed_) {
    if (buffer->released) link_->pool().Give(buffer);
    return;
  }
  link_->counters().region_copied_bytes += built.raw_bytes;
  // Small or incompressible chunks are not useful measurements of a codec.
  if (!built.random && built.raw_bytes >= chunk_bytes / 2) {
    chooser.Encoded(choice, {built.raw_bytes, built.encoded_bytes, cpu_us}, took_us);
  }
  const uint32_t pages = built.pages();
  pages_per_chunk_ = page < slice.end ? pages : std::min(pages * 2, kEncodedPagesPerChunkMax);
  core_.Ready(seq, buffer->frame_bytes());
  ready_.push_back(seq);
  if (references_ != nullptr) references_->Built(filter, built, buffer);
  Count(built);
  batches_.Built(slice, page, buffer->refusable_pages, core_.next() - 1);
  link_->KickOne();
}

bool PageSender::OnRefused(uint64_t first, const uint32_t* pages, size_t count) {
  if (failed_) return true;
  if (first > refusals_received() + 1) {
    if (early_refusals_.size() < kEarlyRefusalsMax)
      early_refusals_[first].assign(pages, pages + count);
    return true;
  }
  const auto on_refusal = [this](uint32_t page) {
    if (history_ != nullptr) history_->Forget(page);
    if (references_ != nullptr && references_->Refused(page)) return;
    if (link_->filter() != nullptr) link_->filter()->Refused();
  };
  bool possible = batches_.Refused(first, pages, count, on_refusal);
  for (auto next = early_refusals_.begin();
       possible && next != early_refusals_.end() && next->first <= refusals_received() + 1;
       next = early_refusals_.erase(next)) {
    possible = batches_.Refused(next->first, next->second.data(), next->second.size(), on_refusal);
  }
  link_->Kick();
  return possible;
}

void PageSender::Released(const Buffer& buffer) {
  counters_.acked_bytes += uint64_t{buffer.page_count} * kPageBytes;
  batches_.Released(buffer.page_count, buffer.refusable_pages);
  if (references_ != nullptr) references_->Released(buffer);
  if (buffer.is_zero_copy()) batches_.EndZeroCopy();
}

void PageSender::Advanced() {
  size_t completed_batches = batches_.TakeCompletedBatches(core_.cumulative());
  if (queue_ != nullptr) return queue_->Acknowledge(completed_batches);
  for (; completed_batches > 0; completed_batches--) {
    if (first_round_batches_ > 0) first_round_batches_--;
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
  counters.pending_pages = batches_.pending_pages() + (queue_ ? queue_->waiting_pages() : 0);
  if (references_ != nullptr) {
    counters.indexed_bytes = references_->indexed_bytes();
    counters.referenced_bytes = references_->referenced_bytes();
    counters.shared_bytes = references_->shared_bytes();
  }
  return counters;
}

}  // namespace dwcp
