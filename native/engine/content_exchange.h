// A link's exchange of cache summaries. The receiver sends its summary when a transfer opens.
// Pieces may come over any stream, in any order. A piece that is lost with a stream is not resent,
// because the loss costs only the bytes that the piece would have saved.
#pragma once
#include <cstdint>
#include <deque>
#include <memory>
#include <vector>

#include "cache/content_store.h"
#include "cache/peer_contents.h"
#include "engine/frame.h"
#include "engine/transfer/transfer_name.h"

namespace dwcp {

class ContentExchange {
 public:
  // Starts using the cache on this link. Call once both hosts have agreed to use it.
  void Share(std::shared_ptr<ContentStore> store) {
    source_ = store;
    store_ = std::move(store);
  }
  // Sets directly how the peer's pages are recognized (`filter`) and how ours are looked up
  // (`source`). For hosts that know each other's contents without exchanging cache summaries.
  void Set(std::shared_ptr<ContentFilter> filter, std::shared_ptr<ContentSource> source) {
    filter_ = std::move(filter);
    source_ = std::move(source);
  }
  ContentSource* source() const { return source_.get(); }
  // The contents that the peer is known to hold, or null.
  const std::shared_ptr<ContentFilter>& filter() const { return filter_; }

  // Queues the cache summary for the sender of this incoming transfer.
  void Announce(const TransferName& name);
  bool NextPiece(FrameHeader* header, const uint8_t** body);

  // The sender's handler for a checked frame. False for a piece that no correct peer sends.
  bool OnPiece(const FrameHeader& header, const uint8_t* body, uint64_t now_us);
  // Whether the transfer should delay its first page because the peer's cache summary is still
  // arriving. If no piece comes for a while, the wait ends and the partial summary is used.
  bool Awaits(const TransferName& name, uint64_t since_us, uint64_t now_us);
  // The wire size of the summary received for this transfer.
  uint64_t HeardBytes(const TransferName& name);

 private:
  struct Telling {
    TransferName name;
    std::shared_ptr<const ContentSummary> summary;
    uint32_t next;
  };
  struct Hearing {
    TransferName name{0, 0};
    std::vector<bool> got;  // by piece
    uint32_t missing = 0;
    uint64_t last_us = 0;
    uint64_t wire_bytes = 0;
    std::vector<uint32_t> fingerprints;
  };
  // Returns null if no piece has arrived for this transfer, or if newer transfers evicted its
  // entry.
  Hearing* HearingOf(const TransferName& name);
  void Settle(Hearing* hearing);

  std::shared_ptr<ContentStore> store_;
  std::shared_ptr<ContentSource> source_;  // where received references are looked up
  std::shared_ptr<ContentFilter> filter_;
  std::deque<Telling> telling_;
  std::shared_ptr<const ContentSummary> told_;  // keeps NextPiece's last result alive
  // The peer's cache summaries, by transfer. Several can be incomplete at once, because their
  // pieces arrive over any stream and in any order.
  std::deque<Hearing> heard_;
};

}  // namespace dwcp
