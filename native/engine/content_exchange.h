// Lets the two hosts of a link tell each other which pages they have cached. The receiver sends
// that list (its "summary") when a transfer opens. Its pieces may come over any stream, in any
// order. A piece that is lost with a stream is not resent: its pages are simply sent in full.
#pragma once
#include <cstdint>
#include <deque>
#include <memory>
#include <vector>

#include "cache/arrived_pages.h"
#include "cache/content_store.h"
#include "cache/peer_contents.h"
#include "codec/storage.h"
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
  // (`source`). For hosts that know each other's pages without exchanging lists of them.
  void Set(std::shared_ptr<ContentFilter> filter, std::shared_ptr<ContentSource> source) {
    filter_ = std::move(filter);
    source_ = std::move(source);
  }
  // Reads a referenced page from a VM that has arrived, or from the cache. As ContentSource::Read.
  bool Read(const ContentHash& name, uint8_t* out) const;
  // The filter that tells which pages the peer already has, or null if that is unknown.
  const std::shared_ptr<ContentFilter>& filter() const { return filter_; }

  // Disks, shared or copied, serve only the transfer of their own VM's memory, until their owner
  // drops them.
  struct Storage {
    TransferName name;
    std::weak_ptr<StorageIndex> index;
    std::weak_ptr<StorageReader> reader;
  };
  void ShareStorage(Storage storage);
  StorageIndexes StorageIndexesOf(const TransferName& name) const;
  StorageReaders StorageReadersOf(const TransferName& name) const;

  // At the sender: lets this transfer share pages with the others that use the same key.
  void SharePages(uint64_t transfer_id, std::shared_ptr<const ContentKey> key);
  const std::shared_ptr<ArrivedPages>& arrived_pages() const { return arrived_pages_; }
  // At the receiver: lets later transfers copy this one's pages from `memory`.
  void LendPages(uint64_t transfer_id, std::shared_ptr<const ContentKey> key,
                 std::shared_ptr<Region> memory);
  // Forgets the VMs that have arrived once the link has been idle for a while.
  void Tick(uint64_t now_us, bool has_page_transfers);

  // Queues the list of this host's cached pages for the peer, so that the peer need not send those
  // pages in full in the transfer `name`.
  void Announce(const TransferName& name);
  bool NextPiece(FrameHeader* header, const uint8_t** body);

  // Handles a received piece of the peer's list of cached pages. Returns false for a piece that no
  // correct peer would send.
  bool OnPiece(const FrameHeader& header, const uint8_t* body, uint64_t now_us);
  // Whether the transfer should delay its first page because the peer's list of cached pages is
  // still arriving. If no piece comes for a while, the wait ends and the partial list is used.
  bool IsAwaitingSummary(const TransferName& name, uint64_t since_us, uint64_t now_us);
  // How many bytes the peer's list of cached pages took on the wire for this transfer.
  uint64_t ReceivedSummaryBytes(const TransferName& name);

 private:
  struct OutgoingSummary {
    TransferName name;
    std::shared_ptr<const ContentSummary> summary;
    uint32_t next;
  };
  struct IncomingSummary {
    TransferName name{0, 0};
    std::vector<bool> has_piece;
    uint32_t missing = 0;
    uint64_t last_us = 0;
    uint64_t wire_bytes = 0;
    std::vector<uint32_t> fingerprints;
  };
  // Returns what has arrived of the peer's list of cached pages for this transfer. Null if nothing
  // has arrived, or if the entry was evicted to make space for newer transfers.
  IncomingSummary* IncomingSummaryOf(const TransferName& name);
  void FinishSummary(IncomingSummary* incoming);

  std::shared_ptr<ContentStore> store_;
  std::shared_ptr<ContentSource> source_;  // where received references are looked up
  std::shared_ptr<ContentFilter> filter_;
  std::shared_ptr<ArrivedPages> arrived_pages_;
  std::unique_ptr<ArrivedVms> arrived_vms_;
  uint64_t idle_since_us_ = 0;   // 0 while the link is in use
  std::deque<Storage> storage_;  // newest first
  std::deque<OutgoingSummary> outgoing_summaries_;
  std::shared_ptr<const ContentSummary> last_sent_summary_;  // keeps NextPiece's last result alive
  // The peer's lists of the pages that it has cached, one per transfer. Several can be incomplete
  // at once, because their pieces arrive over any stream and in any order.
  std::deque<IncomingSummary> incoming_summaries_;
};

}  // namespace dwcp
