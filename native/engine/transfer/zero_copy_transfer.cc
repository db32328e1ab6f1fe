// Both ends of a zero-copy transfer, in which pages go from the source's region straight into the
// destination's, by RDMA or over TCP. Code shared with ordinary transfers is in page_sender.cc and
// page_receiver.cc.
#include <sys/socket.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <tuple>

#include "engine/engine.h"
#include "engine/link.h"
#include "engine/stream/stream.h"
#include "engine/transfer/map_writer.h"
#include "engine/transfer/page_runs.h"
#include "engine/transfer/transfer.h"

namespace dwcp {
namespace {

// Stands for the digest of a page that is partly written, so that it matches no real content.
constexpr PageDigest kTorn = 0;

// For fewer pages, a registration at each end and a round trip cost more than the copies.
constexpr uint32_t kWindowPagesMin = 32;
// After a registration has failed, the next ones would probably fail too.
constexpr uint32_t kCopiesAfterFailure = 64;

// The pages from a chunk's first page with data to its last. Registering allocates all of them at
// both ends. So a window has no page from outside the batch, which may be a hole, and at most half
// of it is zeros.
std::optional<Window> WindowOf(const MapEntry* map, uint32_t entries, uint32_t pages_min) {
  while (entries > 0 && map[entries - 1].zero()) entries--;
  for (; entries > 0 && map->zero(); entries--) map++;
  if (entries == 0) return {};
  Window window{map->first_page, 0};
  uint32_t zero_pages = 0;
  for (uint32_t i = 0; i < entries; i++) {
    if (map[i].first_page != window.first_page + window.page_count) return {};
    window.page_count += map[i].count();
    if (map[i].zero()) zero_pages += map[i].count();
  }
  if (window.page_count < pages_min || 2 * zero_pages > window.page_count) return {};
  return window;
}

}  // namespace

bool PageSender::MayBuildZeroCopy(Stream* stream) {
  if (!allows_zero_copy_ || !stream->MayUseZeroCopy()) return false;
  const ZeroCopyGrant* grant = stream->GrantOf(name_);
  if (grant == nullptr || grant->bytes != region_->size_bytes()) return false;
  if (!batches_.MayUseZeroCopy()) return false;
  if (stream->by_rdma()) {
    if (copies_due_ == 0) return region_->mapped();
    copies_due_--;
    return false;
  }
  // Later rounds hold the pages that the guest keeps writing. Many of them would change while they
  // wait in a socket, and have to be sent twice.
  return first_round_batches_ > 0 && digester_.is_secret();
}

// Each page is read twice: by the CPU for its digest, and by the NIC. If the guest writes in
// between, the receiver's digest check fails, and the page is resent from a staging copy.
void PageSender::BuildZeroCopy(Buffer* buffer, Stream* stream) {
  DWCP_CHECK(link_->keys() == nullptr, "zero-copy is never used on an encrypted link");
  const bool by_rdma = stream->by_rdma();
  batches_.BeginZeroCopy();
  const uint32_t chunk_bytes = by_rdma ? link_->chunk_bytes() : NextChunkBytes();
  const Slice slice = TakeSlice(chunk_bytes, stream);
  if (by_rdma) sent_.reset();
  const std::shared_ptr<SentPages> sent = by_rdma ? nullptr : SentPagesFor(slice);
  const uint64_t seq = core_.Reserve(kChunkFrameOverhead + chunk_bytes, stream->id());
  Keep(seq, buffer);
  link_->KickOne();
  const uint32_t pages_max = chunk_bytes / kPageBytes;
  const uint32_t window_pages_min = std::min(kWindowPagesMin, pages_max / 2);
  EncodedPages built;
  uint64_t page = slice.first;
  std::shared_ptr<RegionPin> pin;
  std::string why;
  {
    Engine::Unlocked unlocked(link_->engine());
    MapWriter map(buffer->map());
    bool has_gap = false;
    while (page < slice.end && built.whole < pages_max && !map.full()) {
      const uint64_t next = Advance(slice, page);
      const bool zero = IsZeroPage(region_->page(page));
      map.Add(page, zero);
      if (zero) {
        if (sent) sent->Forget(page);
        built.zero++;
      } else {
        const PageDigest digest = digester_.Digest(region_->page(page));
        std::memcpy(buffer->payload + built.whole * kZeroCopyRecordBytes, &digest, sizeof digest);
        if (sent) sent->RecordDigest(page, digest);
        built.whole++;
      }
      const bool is_gap = next != page + 1;
      page = next;
      // A window cannot span the gap, so end a chunk that is worth a window here.
      if (by_rdma && is_gap && built.whole >= window_pages_min && !has_gap) break;
      has_gap = has_gap || (is_gap && built.whole > 0);
    }
    buffer->payload_bytes = built.whole * kZeroCopyRecordBytes;
    buffer->raw_bytes = built.whole * kPageBytes;
    buffer->page_count = built.pages();
    buffer->refusable_pages = built.whole;
    const FrameType type = built.whole > 0 ? FrameType::kChunkZeroCopy : FrameType::kChunkPages;
    const uint32_t flags = built.whole > 0 && !by_rdma ? kPagesFollow : 0;
    FinishFrame(buffer, seq, type, map.count(), flags, nullptr, nullptr);
    const auto window =
        by_rdma ? WindowOf(buffer->map(), map.count(), window_pages_min) : std::nullopt;
    if (window) pin = stream->rdma()->PinWindow(region_, *window, RdmaPath::PinUse::kRead, &why);
  }
  if (built.whole == 0) {
    batches_.EndZeroCopy();
  } else if (pin != nullptr) {
    buffer->source_pin = std::move(pin);
    core_.Bind(seq);
    link_->counters().zero_copy_chunks++;
  } else if (by_rdma) {
    if (!why.empty()) {
      link_->ZeroCopyFellBack(why);
      copies_due_ = kCopiesAfterFailure;
    }
    Copy(buffer, stream);
  } else {
    // No Bind is needed: the receiver checks versions before it lets a late chunk write.
    buffer->follows = region_;
  }
  core_.Built(seq, buffer->credit_bytes());
  Count(built);
  batches_.Built(slice, page, buffer->refusable_pages, core_.next() - 1);
}

void PageSender::WindowRefused(Buffer* buffer, Stream* stream) {
  copies_due_ = kCopiesAfterFailure;
  Copy(buffer, stream);
}

// Converts a zero-copy chunk into an ordinary one. Zero pages are not checked again: if the guest
// has written one since, dirty tracking sends it later.
void PageSender::Copy(Buffer* buffer, Stream* stream) {
  FrameHeader header;
  ReadHeader(buffer->header(), &header);
  DWCP_CHECK(header.type == FrameType::kChunkZeroCopy,
             "only a zero-copy chunk is converted to an ordinary one");
  PageCrc* page_crcs = stream->loop()->page_crcs();
  batches_.EndZeroCopy();
  buffer->source_pin.reset();
  buffer->follows.reset();
  // The pages may have changed, and the receiver takes whichever form of the chunk arrives first.
  sent_.reset();
  link_->counters().region_copied_bytes += header.raw_bytes;
  {
    Engine::Unlocked unlocked(link_->engine());
    buffer->Reserve(header.raw_bytes);
    size_t copied = 0;
    for (uint32_t i = 0; i < header.map_entries; i++) {
      const MapEntry entry = buffer->map()[i];
      if (entry.zero()) continue;
      for (uint64_t page = entry.first_page; page < entry.first_page + uint64_t{entry.count()};
           page++, copied++) {
        page_crcs[copied] =
            CopyPageWithCrc(buffer->payload + copied * kPageBytes, region_->page(page));
      }
    }
  }
  // Update the size only now that the engine's lock is held again, because another thread reads it
  // if an acknowledgement of this chunk arrives late.
  buffer->payload_bytes = header.raw_bytes;
  FinishFrame(buffer, header.seq, FrameType::kChunkPages, header.map_entries, 0, page_crcs,
              nullptr);
}

uint64_t PageReceiver::ZeroCopyBytes(const Stream* stream) const {
  const bool may = stream->by_rdma() ? allows_zero_copy_writes_ && !revoked_ && region_->mapped()
                                     : ReadsInPlace();
  return may && !failed_ ? region_->size_bytes() : 0;
}

std::optional<ZeroCopyGrant> PageReceiver::OpenWindow(Stream* stream, uint64_t seq, Window window,
                                                      std::string* why) {
  if (ZeroCopyBytes(stream) == 0) return {};
  if (window.page_count == 0 || window.page_count > kPagesPerChunkMax ||
      uint64_t{window.first_page} + window.page_count > region_->page_count()) {
    *why = "the window is outside the memory, or larger than a chunk";
    return {};
  }
  // Chunks stay within the credit, and their zero pages at most double that.
  uint64_t open_bytes = 0;
  for (const auto& [_, opened] : windows_) open_bytes += opened.pin->bytes();
  if (open_bytes > 2 * link_->window_bytes() || windows_.size() >= kOutstandingMax ||
      !stuck_windows_.empty()) {
    *why = "too many windows are still registered";
    return {};
  }
  std::shared_ptr<RegionPin> pin;
  {
    Engine::Unlocked unlocked(link_->engine());
    const NumaPreference preference(numa_nodes_);
    pin = stream->rdma()->PinWindow(region_, window, RdmaPath::PinUse::kGranted, why);
  }
  if (pin == nullptr) return {};
  if (!windows_.emplace(seq, OpenedWindow{stream->id(), pin}).second) {
    *why = "the chunk has a window already";
    return {};
  }
  return ZeroCopyGrant{reinterpret_cast<uint64_t>(region_->page(window.first_page)), pin->bytes(),
                       pin->remote_key()};
}

// Revoke cannot miss the window while it is in neither list, because it waits for this thread.
void PageReceiver::CloseWindow(uint64_t seq) {
  const auto opened = windows_.extract(seq);
  if (opened.empty()) return;
  const bool is_closed = [&] {
    Engine::Unlocked unlocked(link_->engine());
    return opened.mapped().pin->Revoke();
  }();
  if (!is_closed) stuck_windows_.push_back(opened.mapped().pin);
}

void PageReceiver::CloseWindows(int stream) {
  for (auto it = windows_.begin(); it != windows_.end();) {
    if (it->second.stream != stream) {
      ++it;
      continue;
    }
    if (!it->second.pin->Revoke()) stuck_windows_.push_back(it->second.pin);
    it = windows_.erase(it);
  }
}

// The digests are all that protects these pages in transit, so their key must be secret.
bool PageReceiver::ReadsInPlace() const {
  return allows_zero_copy_writes_ && !revoked_ && region_->mapped() && digester_.is_secret();
}

// Reads only pages that share one lock and have no newer version. A page counts as received only
// when TakeWritten has checked it. If the stream breaks before that, the sender resends the chunk.
ssize_t PageReceiver::ReadInPlace(int socket, const FrameHeader& header, const MapEntry* map,
                                  size_t offset) {
  PageRuns runs(*region_, map, header.map_entries, offset);
  DWCP_CHECK(runs.count > 0, "a chunk is read only up to its end");
  const auto page_at = [this](const uint8_t* byte) {
    return static_cast<uint64_t>(byte - region_->data()) / kPageBytes;
  };
  const uint64_t first = page_at(runs.begin_of(0));
  const uint64_t stripe_end = (first / kStripePages + 1) * kStripePages;
  const uint64_t limit = std::min(stripe_end, page_at(runs.end_of(runs.count - 1)));
  std::lock_guard<std::mutex> lock(StripeOfRun(first, limit));
  core_.ExpectWrites(first, limit);
  uint64_t end = first;
  while (end < limit && core_.IsNewer(end, header.seq)) end++;
  if (end == first) return recv(socket, nullptr, kPageBytes - offset % kPageBytes, MSG_TRUNC);
  runs.StopAt(region_->page(end));
  const auto each_page = [&](auto visit) {
    for (int run = 0; run < runs.count; run++) {
      const uint64_t run_end = page_at(runs.end_of(run));
      for (uint64_t page = page_at(runs.begin_of(run)); page < run_end; page++) visit(page);
    }
  };
  each_page([this](uint64_t page) { digests_.Set(page, kTorn); });
  const NumaPreference preference(numa_nodes_);
  const ssize_t got = readv(socket, runs.parts, runs.count);
  if (got >= 0 || errno != EFAULT) return got;
  // A RAM file was truncated, or its file system is full. The region's guard notices that only when
  // this process touches the page itself.
  each_page([this](uint64_t page) { std::ignore = IsZeroPage(region_->page(page)); });
  return readv(socket, runs.parts, runs.count);
}

// Deregistration can fail while queue pairs still use the key. If so, destroy them and retry.
bool PageReceiver::Revoke() {
  revoked_ = true;
  const auto revoke = [this] {
    bool all = true;
    for (auto& [_, opened] : windows_) all = opened.pin->Revoke() && all;
    for (auto& pin : stuck_windows_) all = pin->Revoke() && all;
    return all;
  };
  if (!revoke()) {
    link_->CloseRdmaStreams();
    if (!revoke()) return false;
  }
  windows_.clear();
  stuck_windows_.clear();
  // Tell the peer that it may no longer write into this memory, so that it stops posting RDMA
  // writes.
  for (Stream* stream : link_->streams()) stream->AcksDue();
  return true;
}

// Verifies pages that a zero-copy chunk wrote, and adds those that must be resent to `missing`. An
// RDMA device cannot check versions, so its late write may overwrite a newer version of a page.
// Such a page is resent too.
uint32_t PageReceiver::TakeWritten(uint64_t seq, uint64_t first, uint64_t end,
                                   const uint8_t* records, std::vector<uint32_t>* missing) {
  DWCP_CHECK(allows_zero_copy_writes_, "zero-copy writes are enabled for this receiver");
  uint32_t admitted = 0;
  std::lock_guard<std::mutex> lock(StripeOfRun(first, end));
  for (uint64_t page = first; page < end; page++) {
    PageDigest sender_digest;
    std::memcpy(&sender_digest, records + (page - first) * kZeroCopyRecordBytes,
                sizeof sender_digest);
    const PageDigest found = digester_.Digest(region_->page(page));
    digests_.Set(page, found);
    if (found == sender_digest && Admit(page, seq)) {
      admitted++;
    } else {
      refused_pages_.Refused(page, seq);
      missing->push_back(static_cast<uint32_t>(page));
    }
  }
  return admitted;
}

}  // namespace dwcp
