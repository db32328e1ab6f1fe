// Writes the pages of verified chunks into a region, and refuses those that it cannot rebuild.
#include <algorithm>
#include <cstring>

#include "engine/engine.h"
#include "engine/link.h"
#include "engine/transfer/byte_transfer.h"
#include "engine/transfer/transfer.h"

namespace dwcp {
namespace {

// Whether a record refers to data that the receiver might not have.
bool MayBeMissing(EntryKind kind) {
  return kind == EntryKind::kKnown || kind == EntryKind::kDelta || kind == EntryKind::kCopy;
}

}  // namespace

PageReceiver::PageReceiver(Link* link, int handle, TransferName name, uint64_t window_bytes,
                           std::shared_ptr<Region> region, PageDigester digester)
    : Receiver(link, handle, name, window_bytes, region->page_count()),
      region_(std::move(region)),
      digester_(std::move(digester)),
      digests_(region_->page_count(), digester_),
      refused_pages_(region_->page_count()),
      received_pages_(region_->page_count()) {}

const char* PageReceiver::Check(const FrameHeader& header, Buffer* buffer) {
  const bool is_zero_copy = header.type == FrameType::kChunkZeroCopy;
  const bool by_rdma = is_zero_copy && !header.pages_follow();
  if (header.pages_follow() && !ReadsInPlace())
    return "received a zero-copy chunk without having granted access";
  if (by_rdma && windows_.count(header.seq) == 0)
    return "received a zero-copy chunk without having granted RDMA access";
  if (is_zero_copy && !IsPlain(header, buffer->map()))
    return "received a zero-copy chunk with encoded pages";
  if (by_rdma && core_.Holds(header.seq)) return "received the same zero-copy chunk twice";
  if (!is_zero_copy && header.type != FrameType::kChunkPages) {
    return "received a chunk of bytes for a transfer of pages";
  }
  const FrameError error = CheckMap(header, buffer->map(), region_->page_count());
  if (error != FrameError::kNone) return FrameErrorText(error);
  size_t refusable = 0;
  for (uint32_t i = 0; i < header.map_entries; i++) {
    const MapEntry entry = buffer->map()[i];
    if (MayBeMissing(entry.kind()) || (is_zero_copy && !entry.zero())) refusable += entry.count();
  }
  return refusals_.HasCapacity(refusable)
             ? nullptr
             : "the peer sent too many page references without confirming earlier refusals";
}

std::mutex& PageReceiver::StripeOfRun(uint64_t first, uint64_t end) {
  DWCP_CHECK(first < end && end <= region_->page_count(), "a run lies in its region");
  DWCP_CHECK(first / kStripePages == (end - 1) / kStripePages, "one lock covers a run");
  return StripeOf(first);
}

bool PageReceiver::Admit(uint64_t page, uint64_t seq) {
  if (!core_.AdmitPage(page, seq)) return false;
  refused_pages_.MarkWritten(page, seq);
  return true;
}

uint32_t PageReceiver::WriteRunIfNewer(uint64_t seq, uint64_t first, uint64_t end, bool zero,
                                       const uint8_t* source) {
  uint32_t admitted = 0;
  std::lock_guard<std::mutex> lock(StripeOfRun(first, end));
  static_assert(kStripePages == ReceiveCore::kBlockPages, "one lock covers a block");
  if (zero && end - first == kStripePages && core_.AdmitBlock(first, seq)) {
    for (uint64_t page = first; page < end; page++) refused_pages_.MarkWritten(page, seq);
    ClearRun(first, end);
    return kStripePages;
  }
  core_.ExpectWrites(first, end);
  if (!zero) digests_.ExpectWrites(first, end);
  for (uint64_t page = first; page < end; page++) {
    const uint64_t start = page;
    while (page < end && Admit(page, seq)) page++;
    if (page == start) continue;
    if (zero) {
      ClearRun(start, page);
    } else {
      WriteRun(start, page, source + (start - first) * kPageBytes);
    }
    admitted += static_cast<uint32_t>(page - start);
  }
  return admitted;
}

void PageReceiver::ClearRun(uint64_t first, uint64_t end) {
  if (!starts_empty_) region_->Clear(first, end - first);
  for (uint64_t page = first; page < end; page++) {
    // Even reading an untouched page would make the kernel allocate and clear it.
    if (starts_empty_ && digests_[page] != kNeverWritten) region_->Clear(page, 1);
    digests_.Set(page, digester_.zero_page_digest());
  }
}

void PageReceiver::WriteRun(uint64_t first, uint64_t end, const uint8_t* bytes) {
  if (!region_->mapped()) {
    // Each write is a system call, so the whole run goes at once.
    region_->Write(first, end - first, bytes);
    PageDigest digests[kStripePages];
    digester_.DigestPages(bytes, end - first, digests);
    for (uint64_t page = first; page < end; page++) digests_.Set(page, digests[page - first]);
    return;
  }
  for (uint64_t page = first; page < end; page++, bytes += kPageBytes) {
    if (digests_[page] == kNeverWritten) {
      // The kernel clears a new page on this first touch, which leaves it in the cache. Stores that
      // bypass the cache would have to evict it first.
      digests_.Set(page, digester_.CopyAndDigest(region_->page(page), bytes));
      continue;
    }
    region_->Write(page, 1, bytes);
    digests_.Set(page, digester_.Digest(bytes));
  }
}

PageReceiver::WriteResult PageReceiver::WriteRebuiltPage(uint64_t seq, uint64_t page,
                                                         const uint8_t* built, PageDigest digest) {
  if (!core_.MayAdmit(page, seq)) return WriteResult::kStale;
  if (built == nullptr) {
    refused_pages_.Refused(page, seq);
    return WriteResult::kMissing;
  }
  Admit(page, seq);
  region_->Write(page, 1, built);
  digests_.Set(page, digest);
  return WriteResult::kWritten;
}

// Applies a delta to the page's current content. The result is built in a scratch page and verified
// first, so that a wrong page is never written. That check needs a secret key.
//
// The sender bases a delta on the last acknowledged version, which we have unless we refused it. So
// a delta for a refused page (`refused_pages_`) is rejected outright.
PageReceiver::WriteResult PageReceiver::WriteDeltaPage(uint64_t seq, uint64_t page,
                                                       const DeltaRecord& delta, uint8_t* built) {
  std::lock_guard<std::mutex> lock(StripeOf(page));
  if (!digester_.is_secret() || digests_[page] == kNeverWritten || refused_pages_.Has(page)) {
    return WriteRebuiltPage(seq, page, nullptr, kNeverWritten);
  }
  region_->Read(page, built);
  const PageDigest digest = delta.ApplyTo(built);
  return WriteRebuiltPage(seq, page, digester_.Digest(built) == digest ? built : nullptr, digest);
}

PageReceiver::WriteResult PageReceiver::WriteCachedPage(uint64_t seq, uint64_t page,
                                                        const ContentHash& hash, uint8_t* built) {
  const bool has = link_->content().Read(hash, built);
  const PageDigest digest = has ? digester_.Digest(built) : kNeverWritten;
  std::lock_guard<std::mutex> lock(StripeOf(page));
  return WriteRebuiltPage(seq, page, has ? built : nullptr, digest);
}

// Fills `page` by copying a page of the same memory region, which is `page` itself if the sender
// found it unchanged. The original may have changed since the sender referred to it, so its digest
// is verified. That check needs a secret key, so a transfer without one refuses every such copy.
PageReceiver::WriteResult PageReceiver::WriteCopiedPage(uint64_t seq, uint64_t page,
                                                        const CopyRecord& copy, uint8_t* built) {
  bool has = digester_.is_secret() && copy.page < region_->page_count();
  if (has) {
    std::lock_guard<std::mutex> lock(StripeOf(copy.page));
    has = digests_[copy.page] == copy.digest;
    if (has) region_->Read(copy.page, built);
  }
  has = has && digester_.Digest(built) == copy.digest;
  std::lock_guard<std::mutex> lock(StripeOf(page));
  return WriteRebuiltPage(seq, page, has ? built : nullptr, copy.digest);
}

bool PageReceiver::Take(const FrameHeader& header, Buffer* buffer,
                        const DecodedChunk& decoded_chunk) {
  DWCP_CHECK(header.transfer_id == name_.id && header.epoch == name_.epoch,
             "a chunk's header matches the transfer that receives it");
  if (header.codec() == Codec::kChain) {
    TakeChained(header, buffer, decoded_chunk.decoder);
    return false;
  }
  const bool is_plain = decoded_chunk.records == nullptr;
  DWCP_CHECK(!is_plain || IsPlain(header, buffer->map()),
             "a chunk is decoded before it is written");
  Write(header, buffer->map(), is_plain ? buffer->payload : decoded_chunk.records,
        decoded_chunk.decoder);
  return false;
}

void PageReceiver::Write(const FrameHeader& header, const MapEntry* map, const uint8_t* records,
                         PageDecoder* decoder) {
  // Before the pages are verified, so that the peer cannot change them afterwards.
  CloseWindow(header.seq);
  Arrival chunk;
  chunk.seq = header.seq;
  const StorageReaders readers = IsPlain(header, map) ? StorageReaders{} : Storage();
  {
    Engine::Unlocked unlocked(link_->engine());
    const NumaPreference preference(numa_nodes_);
    chunk.map.assign(map, map + header.map_entries);
    const bool is_zero_copy = header.type == FrameType::kChunkZeroCopy;
    const uint8_t* source = records;
    const uint8_t* const source_end =
        source + (is_zero_copy ? header.encoded_bytes : header.raw_bytes);
    for (uint32_t i = 0; i < header.map_entries; i++) {
      const MapEntry entry = map[i];
      const uint64_t end = entry.first_page + uint64_t{entry.count()};
      if (MayBeMissing(entry.kind())) {
        for (uint64_t page = entry.first_page; page < end; page++) {
          uint8_t* built = decoder->page();
          WriteResult write_result;
          if (entry.kind() == EntryKind::kKnown) {
            ContentHash hash;
            std::memcpy(hash.data(), source, hash.size());
            source += kKnownBytes;
            if (chunk.AddStored(readers, page, hash)) continue;
            write_result = WriteCachedPage(header.seq, page, hash, built);
          } else if (entry.kind() == EntryKind::kCopy) {
            write_result = WriteCopiedPage(header.seq, page, ReadCopy(source), built);
            source += kCopyBytes;
          } else {
            const auto delta = DeltaRecord::Read(source, source_end - source);
            DWCP_CHECK(delta.has_value(), "records are checked before they are written");
            write_result = WriteDeltaPage(header.seq, page, *delta, built);
            source += delta->bytes();
          }
          chunk.Count(page, write_result);
        }
        continue;
      }
      for (uint64_t first = entry.first_page; first < end;) {
        const uint64_t next = std::min(end, (first / kStripePages + 1) * kStripePages);
        if (is_zero_copy && !entry.zero()) {
          chunk.admitted += TakeWritten(header.seq, first, next, source, &chunk.missing);
          source += (next - first) * kZeroCopyRecordBytes;
          first = next;
          continue;
        }
        DWCP_CHECK(entry.zero() || source + (next - first) * kPageBytes <= source_end,
                   "pages come from within their chunk");
        chunk.admitted += WriteRunIfNewer(header.seq, first, next, entry.zero(), source);
        if (!entry.zero()) source += (next - first) * kPageBytes;
        first = next;
      }
    }
    DWCP_CHECK(source == source_end,
               "all records of a chunk are consumed before it is acknowledged");
    BeginReading(&chunk);
  }
  counters_.written_bytes += header.raw_bytes;
  if (header.type != FrameType::kChunkZeroCopy) {
    link_->counters().region_copied_bytes += header.raw_bytes;
  } else if (!header.pages_follow()) {
    link_->counters().zero_copy_written_bytes += header.raw_bytes;
    link_->counters().zero_copy_refused_pages += chunk.missing.size();
  }
  if (chunk.stored.empty()) {
    Finish(chunk);
  } else {
    Wait(std::move(chunk));
  }
}

void PageReceiver::Finish(const Arrival& chunk) {
  if (const int error = region_->error()) {
    return Fail(
        "ERR_DWCP_STORAGE",
        std::string("cannot write to the disk image at the destination: ") + std::strerror(error));
  }
  uint64_t listed_pages = 0;
  for (const MapEntry entry : chunk.map) {
    listed_pages += entry.count();
    received_pages_.AddRange(entry.first_page, entry.count());
  }
  counters_.written_pages += chunk.admitted;
  counters_.refused_pages += chunk.missing.size();
  counters_.stale_pages += listed_pages - chunk.admitted - chunk.missing.size();
  // Record the pages that could not be decoded first, so that the chunk's acknowledgement counts
  // them.
  for (const uint32_t page : chunk.missing) refusals_.Add(page);
  core_.MarkWritten(chunk.seq);
}

void PageReceiver::TakeReceivedPages(PageSet* pages) {
  pages->Union(received_pages_);
  received_pages_.Clear();
}

void PageReceiver::Fail(const std::string& code, const std::string& message) {
  if (failed_) return;
  failed_ = true;
  link_->engine()->Emit(Event{"receiveFailed", handle_, code, message, 0, {}, {}});
}

}  // namespace dwcp
