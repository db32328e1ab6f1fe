#include "engine/content_exchange.h"

#include <algorithm>

namespace dwcp {
namespace {

// When a transfer opens, the receiver lists the pages in its cache. The sender stops waiting for
// that list after this much silence, which is longer than any round trip.
constexpr uint64_t kQuietUs = 1000000;
constexpr uint64_t kSummaryWaitUsMax = 10000000;
constexpr size_t kOutgoingSummariesMax = 64;
constexpr size_t kIncomingSummariesMax = 8;
// Longer than the gaps between the migrations of a drain.
constexpr uint64_t kArrivedVmsKeptUs = 300000000;

}  // namespace

bool ContentExchange::Read(const ContentHash& name, uint8_t* out) const {
  if (arrived_vms_ != nullptr && arrived_vms_->Read(name, out)) return true;
  return source_ != nullptr && source_->Read(name, out);
}

void ContentExchange::SharePages(uint64_t transfer_id, std::shared_ptr<const ContentKey> key) {
  // With a new key the peer has forgotten its VMs.
  if (arrived_pages_ == nullptr || arrived_pages_->key().tenant() != key->tenant())
    arrived_pages_ = std::make_shared<ArrivedPages>(std::move(key));
  arrived_pages_->AddVm(transfer_id);
  idle_since_us_ = 0;
}

void ContentExchange::LendPages(uint64_t transfer_id, std::shared_ptr<const ContentKey> key,
                                std::shared_ptr<Region> memory) {
  if (arrived_vms_ == nullptr) arrived_vms_ = std::make_unique<ArrivedVms>(std::move(key));
  arrived_vms_->Add(transfer_id, std::move(memory));
  idle_since_us_ = 0;
}

void ContentExchange::Tick(uint64_t now_us, bool has_page_transfers) {
  if (has_page_transfers) idle_since_us_ = 0;
  if (idle_since_us_ == 0) idle_since_us_ = now_us;
  if (now_us - idle_since_us_ < kArrivedVmsKeptUs) return;
  arrived_pages_.reset();
  arrived_vms_.reset();
}

void ContentExchange::ShareStorage(Storage storage) {
  const auto is_gone = [](const Storage& each) {
    return each.index.expired() && each.reader.expired();
  };
  storage_.erase(std::remove_if(storage_.begin(), storage_.end(), is_gone), storage_.end());
  storage_.push_front(std::move(storage));
}

StorageIndexes ContentExchange::StorageIndexesOf(const TransferName& name) const {
  StorageIndexes indexes;
  for (const Storage& each : storage_) {
    if (auto index = each.index.lock(); index && each.name == name) indexes.push_back(index);
  }
  return indexes;
}

StorageReaders ContentExchange::StorageReadersOf(const TransferName& name) const {
  StorageReaders readers;
  for (const Storage& each : storage_) {
    if (auto reader = each.reader.lock(); reader && each.name == name) readers.push_back(reader);
  }
  return readers;
}

void ContentExchange::Announce(const TransferName& name) {
  if (store_ == nullptr || outgoing_summaries_.size() == kOutgoingSummariesMax) return;
  outgoing_summaries_.push_back({name, store_->summary(), 0});
}

bool ContentExchange::NextPiece(FrameHeader* header, const uint8_t** body) {
  if (outgoing_summaries_.empty()) return false;
  OutgoingSummary& outgoing = outgoing_summaries_.front();
  const auto& pieces = outgoing.summary->pieces;
  const std::vector<uint8_t>& piece = pieces[outgoing.next];
  header->type = FrameType::kContent;
  header->transfer_id = outgoing.name.id;
  header->epoch = outgoing.name.epoch;
  header->seq = outgoing.next;
  header->raw_bytes = static_cast<uint32_t>(pieces.size());
  header->body_bytes = static_cast<uint32_t>(piece.size());
  *body = piece.data();
  last_sent_summary_ = outgoing.summary;
  if (++outgoing.next == pieces.size()) outgoing_summaries_.pop_front();
  return true;
}

bool ContentExchange::OnPiece(const FrameHeader& header, const uint8_t* body, uint64_t now_us) {
  if (store_ == nullptr) return false;
  const TransferName name{header.transfer_id, header.epoch};
  IncomingSummary* incoming = IncomingSummaryOf(name);
  if (incoming == nullptr) {
    if (incoming_summaries_.size() == kIncomingSummariesMax) incoming_summaries_.pop_front();
    incoming = &incoming_summaries_.emplace_back();
    incoming->name = name;
  }
  // This piece begins a new list of the pages in the peer's cache, so discard the previous list.
  // The peer sends a new one if it reopens a transfer with the same name.
  if (incoming->has_piece.size() != header.raw_bytes || incoming->missing == 0) {
    *incoming = IncomingSummary{};
    incoming->name = name;
    incoming->has_piece.resize(header.raw_bytes);
    incoming->missing = header.raw_bytes;
  }
  if (incoming->has_piece[header.seq]) return true;
  if (!ReadPiece(body, header.plain_bytes(), &incoming->fingerprints)) return false;
  incoming->has_piece[header.seq] = true;
  incoming->last_us = now_us;
  incoming->wire_bytes += kHeaderBytes + header.body_bytes;
  if (--incoming->missing == 0) FinishSummary(incoming);
  return true;
}

ContentExchange::IncomingSummary* ContentExchange::IncomingSummaryOf(const TransferName& name) {
  for (IncomingSummary& incoming : incoming_summaries_) {
    if (incoming.name == name) return &incoming;
  }
  return nullptr;
}

uint64_t ContentExchange::ReceivedSummaryBytes(const TransferName& name) {
  const IncomingSummary* incoming = IncomingSummaryOf(name);
  return incoming == nullptr ? 0 : incoming->wire_bytes;
}

void ContentExchange::FinishSummary(IncomingSummary* incoming) {
  filter_ = std::make_shared<PeerContents>(store_->key(), std::move(incoming->fingerprints));
  incoming->fingerprints.clear();
}

bool ContentExchange::IsAwaitingSummary(const TransferName& name, uint64_t since_us,
                                        uint64_t now_us) {
  if (store_ == nullptr) return false;
  IncomingSummary* incoming = IncomingSummaryOf(name);
  if (incoming != nullptr && incoming->missing == 0) return false;
  const uint64_t last_us = incoming != nullptr ? std::max(since_us, incoming->last_us) : since_us;
  if (now_us - std::min(last_us, now_us) < kQuietUs && now_us - since_us < kSummaryWaitUsMax) {
    return true;
  }
  if (incoming != nullptr) FinishSummary(incoming);
  return false;
}

}  // namespace dwcp
