// Both ends of a zero-copy transfer, in which the NIC reads pages from the source's region and
// writes them straight into the destination's. Code shared with ordinary transfers is in
// page_sender.cc and page_receiver.cc.
#include <algorithm>
#include <cstring>

#include "engine/engine.h"
#include "engine/link.h"
#include "engine/stream/stream.h"
#include "engine/transfer/map_writer.h"
#include "engine/transfer/transfer.h"

namespace dwcp {

void PageSender::Pin() {
  for (Stream* stream : link_->streams()) {
    if (!stream->by_rdma() || !link_->MayWriteDirectly()) continue;
    const void* domain = stream->rdma()->domain();
    if (std::any_of(pins_.begin(), pins_.end(),
                    [domain](const auto& pin) { return pin->domain() == domain; })) {
      continue;
    }
    std::string why;
    auto pin = stream->rdma()->PinRegion(region_, RdmaPath::PinUse::kRead, &why);
    if (pin == nullptr) {
      link_->DirectFellBack(why);
    } else {
      pins_.push_back(std::move(pin));
    }
  }
}

std::shared_ptr<const RegionPin> PageSender::DirectPin(Stream* stream) {
  if (pins_.empty() || !stream->by_rdma() || !link_->MayWriteDirectly()) return nullptr;
  if (!batches_.MayWriteDirectly()) return nullptr;
  const DirectGrant* grant = stream->GrantOf(name_);
  if (grant == nullptr || grant->bytes != region_->size_bytes()) return nullptr;
  const void* domain = stream->rdma()->domain();
  for (const auto& pin : pins_) {
    if (pin->domain() == domain) return pin;
  }
  return nullptr;
}

// Each page is read twice: by the CPU for its digest, and by the NIC. If the guest writes in
// between, the receiver's digest check fails, and the page is resent from a staging copy.
void PageSender::BuildDirect(Buffer* buffer, Stream* stream, std::shared_ptr<const RegionPin> pin) {
  DWCP_CHECK(&pin->region() == region_.get(),
             "the RDMA registration belongs to this transfer's region");
  DWCP_CHECK(link_->keys() == nullptr, "zero-copy RDMA is never used on an encrypted link");
  batches_.DirectBegins();
  const Share share = TakeShare(link_->chunk_bytes());
  const uint64_t seq = core_.Reserve(kChunkFrameOverhead + link_->chunk_bytes(), stream->id());
  Keep(seq, buffer);
  link_->KickOne();
  const uint32_t pages_max = link_->chunk_bytes() / kPageBytes;
  EncodedPages built;
  uint64_t page = share.first;
  {
    Engine::Outside outside(link_->engine());
    MapWriter map(buffer->map());
    while (page < share.end && built.whole < pages_max && !map.full()) {
      const uint64_t next = Advance(share, page);
      const bool zero = IsZeroPage(region_->page(page));
      map.Add(page, zero);
      if (zero) {
        built.zero++;
      } else {
        const PageDigest digest = digester_.Digest(region_->page(page));
        std::memcpy(buffer->payload + built.whole * kDirectRecordBytes, &digest, sizeof digest);
        built.whole++;
      }
      page = next;
    }
    buffer->payload_bytes = built.whole * kDirectRecordBytes;
    buffer->raw_bytes = built.whole * kPageBytes;
    buffer->page_count = built.pages();
    buffer->named_pages = built.whole;
    Seal(buffer, seq, built.whole > 0 ? FrameType::kChunkDirect : FrameType::kChunkPages,
         map.count(), 0, nullptr, nullptr);
  }
  if (built.whole > 0) {
    buffer->direct = std::move(pin);
    buffer->grant = *stream->GrantOf(name_);
    core_.Bind(seq);
    link_->counters().direct_chunks++;
  } else {
    batches_.DirectEnded();
  }
  core_.Built(seq, buffer->credit_bytes());
  Count(built);
  batches_.Built(share, page, buffer->named_pages, core_.next() - 1);
}

// Converts a zero-copy chunk into an ordinary one. Zero pages are not checked again: if the guest
// has written one since, dirty tracking sends it later.
void PageSender::Copy(Buffer* buffer, Stream* stream) {
  FrameHeader header;
  ReadHeader(buffer->header(), &header);
  DWCP_CHECK(header.type == FrameType::kChunkDirect,
             "only a zero-copy chunk is converted to an ordinary one");
  PageCrc* page_crcs = stream->loop()->page_crcs();
  batches_.DirectEnded();
  buffer->direct.reset();
  link_->counters().region_copied_bytes += header.raw_bytes;
  {
    Engine::Outside outside(link_->engine());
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
  Seal(buffer, header.seq, FrameType::kChunkPages, header.map_entries, 0, page_crcs, nullptr);
}

// Registration faults in the whole region, which is slow, so it runs without the engine's lock.
Granting PageReceiver::GrantTo(Stream* stream) {
  Granting out;
  if (!takes_writes_ || revoked_ || failed_) return out;
  const void* domain = stream->rdma()->domain();
  const auto refused = std::find_if(refused_pins_.begin(), refused_pins_.end(),
                                    [domain](const auto& each) { return each.first == domain; });
  if (refused != refused_pins_.end()) {
    out.state = Granting::State::kRefused;
    out.why = refused->second;
    return out;
  }
  auto pin = std::find_if(pins_.begin(), pins_.end(),
                          [domain](const auto& each) { return each->domain() == domain; });
  if (pin == pins_.end()) {
    out.state = Granting::State::kLater;
    if (pinning_) return out;
    pinning_ = true;
    std::shared_ptr<RegionPin> made;
    {
      Engine::Outside outside(link_->engine());
      made = stream->rdma()->PinRegion(region_, RdmaPath::PinUse::kGranted, &out.why);
    }
    pinning_ = false;
    if (made == nullptr) {
      refused_pins_.emplace_back(domain, out.why);
      out.state = Granting::State::kRefused;
      return out;
    }
    pins_.push_back(std::move(made));
    pin = pins_.end() - 1;
    // Other streams could not grant RDMA access while the memory was being registered. Wake them,
    // so that they try again.
    for (Stream* other : link_->streams()) other->AcksDue();
  }
  out.state = Granting::State::kGranted;
  out.grant.address = reinterpret_cast<uint64_t>(region_->data());
  out.grant.bytes = region_->size_bytes();
  out.grant.key = (*pin)->remote_key();
  return out;
}

// Deregistration can fail while queue pairs still use the key. If so, destroy them and retry.
bool PageReceiver::Revoke() {
  revoked_ = true;
  const auto revoke = [this] {
    bool all = true;
    for (auto& pin : pins_) all = pin->Revoke() && all;
    return all;
  };
  if (!revoke()) {
    link_->CloseRdmaStreams();
    if (!revoke()) return false;
  }
  pins_.clear();
  // Tell the peer that it may no longer write into this memory, so that it stops posting RDMA
  // writes.
  for (Stream* stream : link_->streams()) stream->AcksDue();
  return true;
}

// Verifies pages that the peer wrote directly with RDMA, and adds those that must be resent to
// `missing`. The NIC cannot check versions, so a late write may overwrite a newer version of a
// page. Such a page is resent too.
uint32_t PageReceiver::TakeWritten(uint64_t seq, uint64_t first, uint64_t end,
                                   const uint8_t* records, std::vector<uint32_t>* missing) {
  DWCP_CHECK(takes_writes_, "zero-copy writes are enabled for this receiver");
  uint32_t admitted = 0;
  std::lock_guard<std::mutex> lock(StripeOfRun(first, end));
  for (uint64_t page = first; page < end; page++) {
    PageDigest told;
    std::memcpy(&told, records + (page - first) * kDirectRecordBytes, sizeof told);
    const PageDigest found = digester_.Digest(region_->page(page));
    digests_.Set(page, found);
    if (found == told && Admit(page, seq)) {
      admitted++;
    } else {
      owed_.Refused(page, seq);
      missing->push_back(static_cast<uint32_t>(page));
    }
  }
  return admitted;
}

}  // namespace dwcp
