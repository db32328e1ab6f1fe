// The two ends of a transfer. These classes move the bytes; the rules are in core/.
#pragma once
#include <array>
#include <deque>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <vector>

#include "codec/chain_pool.h"
#include "codec/chooser.h"
#include "codec/page_decoder.h"
#include "codec/page_encoder.h"
#include "core/link_core.h"
#include "core/page_batches.h"
#include "core/refusal_log.h"
#include "core/refused_pages.h"
#include "crypto/link_keys.h"
#include "engine/pollable.h"
#include "engine/transfer/sent_references.h"
#include "engine/transfer/staging.h"
#include "engine/transfer/transfer_name.h"
#include "engine/wakeup_watch.h"
#include "memory/numa_preference.h"
#include "memory/page_digests.h"
#include "memory/page_queue.h"
#include "memory/page_set.h"
#include "memory/region.h"
#include "memory/tracking/sent_pages.h"

namespace dwcp {

class Link;
class Stream;

struct SendCounters {
  uint64_t zero_pages = 0, duplicate_pages = 0, delta_pages = 0, compressed_pages = 0;
  uint64_t raw_pages = 0, raw_bytes = 0, wire_bytes = 0, acked_bytes = 0;
  uint64_t pending_pages = 0, local_bytes = 0, compressed_bytes = 0;
  uint64_t indexed_bytes = 0, referenced_bytes = 0, shared_bytes = 0;
};

struct ReceiveCounters {
  uint64_t written_pages = 0, stale_pages = 0, written_bytes = 0, local_bytes = 0, wire_bytes = 0;
  uint64_t refused_pages = 0;
};

// The decoded records of a verified chunk. `records` is null if the chunk needed no decoding, or is
// part of a chain.
struct DecodedChunk {
  const uint8_t* records = nullptr;
  PageDecoder* decoder = nullptr;
};

// Sending end: makes chunks when a stream pulls, keeps each until it is acknowledged.
class Sender {
 public:
  Sender(Link* link, int handle, TransferName name, uint64_t window_bytes)
      : link_(link), handle_(handle), name_(name), core_(window_bytes) {}
  virtual ~Sender() = default;

  const TransferName& name() const { return name_; }
  int handle() const { return handle_; }
  // Returns a retransmission or a new chunk for this stream, or null. May build the chunk on the
  // caller's thread.
  Buffer* Pull(Stream* stream, bool* reinjected);
  // Whether Pull has a chunk to return.
  bool MayPull();
  // Whether it has one for this stream of the link.
  bool MayPull(const Stream* stream);
  void LimitOutstanding(uint64_t bytes) { core_.LimitOutstanding(bytes); }
  void Expedite(uint64_t bytes) { urgent_until_bytes_ = wire_bytes_ + bytes; }
  bool is_urgent() const { return wire_bytes_ < urgent_until_bytes_; }
  virtual void Tick(uint64_t) {}
  // Unacknowledged bytes that may be waiting for the peer's storage, and so leave the link idle.
  virtual uint64_t waiting_bytes() const { return 0; }
  bool OnAck(const AckState& ack);
  // Whether there is data to send that only the window is holding back.
  bool IsBlockedByWindow();
  // Whether an encoder thread could start building a chunk for this sender now.
  virtual bool MayEncode() { return false; }
  // Builds one chunk ahead of the streams. A worker calls it with the lock held, after MayEncode
  // returned true. Releases the lock while it encodes.
  virtual void EncodeAhead(PageEncoder*) {}
  // Stops encoder threads from starting new chunks for this sender. The sender may be freed once
  // encoding() is false.
  void Retire() { retired_ = true; }
  bool encoding() const { return encoding_ > 0; }
  // Handles a list of pages that the receiver could not rebuild from a delta or a cache reference,
  // and that must be resent in full. Returns false if the list violates the protocol.
  virtual bool OnRefused(uint64_t, const uint32_t*, size_t) { return false; }
  virtual uint64_t refusals_received() const { return 0; }
  // This sender's chunks travel over the link's oldest stream only, however the link is tuned.
  void UseOneStream() { one_stream_ = true; }
  bool uses_one_stream() const { return one_stream_; }
  virtual bool sends_pages() const { return false; }
  virtual bool probes() const { return false; }
  uint32_t StreamDown(int stream) { return core_.StreamDown(stream); }
  // After an RDMA stream fails, its zero-copy chunks are not resent while its writes may still
  // arrive. HasHeldChunks says whether there are such chunks, and ReleaseHeldChunks queues them for
  // resending.
  uint32_t ReleaseHeldChunks(int stream) { return core_.ReleaseHeldChunks(stream); }
  bool HasHeldChunks(int stream) const { return !failed_ && core_.HasHeldChunks(stream); }
  // Converts a zero-copy chunk whose window the peer did not register. Releases the lock meanwhile.
  virtual void WindowRefused(Buffer*, Stream*) {}
  virtual void Fail(const std::string& code, const std::string& message) = 0;
  virtual SendCounters counters() const = 0;
  // Returns all buffers to the pool. A buffer that a stream is still sending is returned
  // afterwards.
  void Drop();
  // Whether encode workers build the chunks, so that Pull only takes finished ones.
  virtual bool EncodesAhead() const { return false; }

 protected:
  friend class Engine;
  virtual bool HasWork() = 0;
  virtual void OnAckState(const AckState&) {}
  // Converts a zero-copy chunk into an ordinary one. Releases the lock meanwhile.
  virtual void Copy(Buffer*, Stream*) {}
  virtual PayloadKind BufferFor(const Stream*) const { return PayloadKind::kAnything; }
  // Builds the next chunk in `buffer`, numbers it and frames it. Returns false if there was nothing
  // to send. May release the lock, so other threads may be building at the same time.
  virtual bool Build(Buffer* buffer, Stream* stream) = 0;
  virtual void Released(const Buffer& buffer) = 0;
  virtual void Advanced() = 0;  // called when the cumulative acknowledgement advances
  bool HasCapacity() const;
  // Records the buffer as chunk `seq`, and keeps it until it is acknowledged.
  void Keep(uint64_t seq, Buffer* buffer);
  // Writes the frame header, then encrypts the chunk or, without keys, computes its CRC.
  // `page_crcs` are the CRCs of an uncompressed chunk's pages if already known, or null.
  void FinishFrame(Buffer* buffer, uint64_t seq, FrameType type, uint32_t map_entries,
                   uint32_t flags, const PageCrc* page_crcs,
                   const std::shared_ptr<LinkKeys>& keys) const;

  Link* link_;
  int handle_;
  TransferName name_;
  SendCore core_;
  std::array<Buffer*, kOutstandingMax> staged_{};
  std::deque<uint64_t> ready_;  // chunks built ahead that no stream has taken yet
  uint32_t encoding_ = 0;       // workers that build right now
  uint64_t wire_bytes_ = 0;
  uint64_t urgent_until_bytes_ = 0;
  bool failed_ = false;
  bool retired_ = false;
  bool one_stream_ = false;
};

class PageSender final : public Sender {
 public:
  PageSender(Link* link, int handle, TransferName name, uint64_t window_bytes,
             std::shared_ptr<Region> region, PageDigester digester);
  // Overrides the link's codec policy and disables the content cache. Call before the first chunk.
  void UsePolicy(const CodecPolicy& policy);
  // Lowers the bound of the PageHistory. Call before the first chunk.
  void LimitHashedPages(uint32_t pages) { hashed_pages_max_ = pages; }
  void AllowZeroCopy() { allows_zero_copy_ = true; }
  void WindowRefused(Buffer* buffer, Stream* stream) override;
  // Queues a batch of pages. Returns false if too many batches are queued.
  bool Send(const PageSet& pages);
  // Keeps later batches from skipping these pages as unchanged, because the peer's copy differs.
  void ForgetSent(uint64_t first, uint64_t count);
  void Fail(const std::string& code, const std::string& message) override;
  SendCounters counters() const override;
  uint64_t page_count() const { return region_->page_count(); }
  bool MayEncode() override;
  void EncodeAhead(PageEncoder* encoder) override;
  bool OnRefused(uint64_t first, const uint32_t* pages, size_t count) override;
  uint64_t refusals_received() const override { return batches_.refusals_received(); }
  void Tick(uint64_t now_us) override;
  uint64_t waiting_bytes() const override { return references_ ? references_->waiting_bytes() : 0; }

 private:
  using Slice = PageBatches::Slice;
  bool sends_pages() const override { return true; }
  void AddBatch(const PageSet& pages);
  void OpenReferences();
  // Takes the next batch from the region's queue, once the last one is in chunks.
  void Refill();
  const uint8_t* PageBytes(uint64_t page) const {
    return queue_ == nullptr ? region_->page(page) : queue_->page(page);
  }
  bool HasWork() override;
  bool EncodesAhead() const override;
  void OnAckState(const AckState& ack) override { batches_.SetReportedRefusals(ack.refused); }
  PayloadKind BufferFor(const Stream* stream) const override;
  bool Build(Buffer* buffer, Stream* stream) override;
  bool MayBuildZeroCopy(Stream* stream);
  void BuildZeroCopy(Buffer* buffer, Stream* stream);
  void Copy(Buffer* buffer, Stream* stream) override;
  Slice TakeSlice(uint32_t chunk_bytes, const Stream* stream);
  // Returns the page that follows `page` in the slice, and starts fetching it.
  uint64_t Advance(const Slice& slice, uint64_t page) const;
  // Where a chunk built from this slice must record its pages, or null.
  std::shared_ptr<SentPages> SentPagesFor(const Slice& slice);
  // How large the next chunk may be before it is encoded.
  uint32_t NextChunkBytes();
  void Count(const EncodedPages& built);
  void Released(const Buffer& buffer) override;
  void Advanced() override;
  // Whether to delay sending until the peer has listed the pages that its cache holds, so that
  // those pages can be sent as hashes.
  bool AwaitsContent();
  // The bytes that are encoded and not acknowledged yet.
  uint64_t encoded_bytes() const;
  // Those of them that the wire has yet to deliver, without chunks that may wait for storage.
  uint64_t backlog_bytes() const;

  std::shared_ptr<Region> region_;
  PageQueue* const queue_;  // the region's; null if the caller sends the batches
  std::unique_ptr<WakeupWatch> queue_watch_;
  const PageDigester digester_;
  uint64_t content_since_us_ = 0;  // when the wait for the cache summary began
  bool content_settled_ = false;
  uint32_t chunks_in_a_row_ = 0;  // encoded since an encoder last had to wait for the link
  bool was_link_full_ = false;    // since the last chunk was begun
  bool allows_zero_copy_ = false;
  // The first round may come as several batches, each beginning behind the one before.
  uint64_t first_round_batches_ = 0;  // those that are not complete yet
  uint64_t first_round_page_ = 0;  // where its next batch may begin; past the end once it is over
  PageBatches batches_;
  // Lists of refused pages that overtook an earlier list on another stream, by their first number.
  // Without them, the pages would wait until the receiver repeats its lists.
  std::map<uint64_t, std::vector<uint32_t>> early_refusals_;
  std::unique_ptr<SentReferences> references_;  // null if there is nothing to refer to
  SendCounters counters_;
  bool all_zero_ = false;      // the last chunk had only zero pages
  uint8_t random_chunks_ = 0;  // consecutive incompressible chunks, up to kRandomChunks
  // How many pages to take for the next encoded chunk. Encoded sizes are not known in advance, so
  // this is the number of pages that filled the previous chunk.
  uint32_t pages_per_chunk_ = 0;
  CodecChooser& chooser() const;
  std::unique_ptr<CodecChooser> own_chooser_;
  ChainPool chains_;
  uint32_t hashed_pages_max_ = PageHistory::kHashedPagesMax;
  std::shared_ptr<PageHistory> history_;
  // Digests of the pages already sent. Where writes are tracked per huge page, most pages reported
  // dirty are unchanged, and these digests let them be skipped. Discarded whenever a chunk is built
  // without updating them.
  std::shared_ptr<SentPages> sent_;
  uint32_t copies_due_ = 0;  // chunks to copy before another window is tried
};

// The receiving end of a transfer: checks arriving chunks and writes them to their destination.
class Receiver {
 public:
  Receiver(Link* link, int handle, TransferName name, uint64_t window_bytes, uint64_t page_count)
      : link_(link), handle_(handle), name_(name), core_(window_bytes, page_count) {}
  virtual ~Receiver() = default;

  const TransferName& name() const { return name_; }
  int handle() const { return handle_; }
  ReceiveCore& core() { return core_; }
  // Whether this transfer receives memory or disk pages, rather than a byte stream. Only pages can
  // be taken from this host's page cache instead of being sent.
  virtual bool takes_pages() const { return false; }
  // The reason why the chunk is invalid for this transfer, or null.
  virtual const char* Check(const FrameHeader& header, Buffer* buffer) = 0;
  // Writes a new, verified chunk to its destination. Returns true if the receiver keeps `buffer`,
  // and false if the caller may reuse it. May release the engine's lock meanwhile.
  virtual bool Take(const FrameHeader& header, Buffer* buffer,
                    const DecodedChunk& decoded_chunk) = 0;
  RefusalLog& refusals() { return refusals_; }
  virtual void Tick(uint64_t) {}
  // The size of the region into which this stream may send zero-copy chunks, or 0 if it may not.
  virtual uint64_t ZeroCopyBytes(const Stream*) const { return 0; }
  // Registers the pages that chunk `seq` is about to write by RDMA, until that chunk arrives or the
  // stream closes. On failure, returns nothing and sets `why`. Releases the lock meanwhile.
  virtual std::optional<ZeroCopyGrant> OpenWindow(Stream*, uint64_t /*seq*/, Window, std::string*) {
    return {};
  }
  // Call once the stream's queue pair is destroyed.
  virtual void CloseWindows(int /*stream*/) {}
  // Reads from `socket` into the region: the pages of a checked zero-copy chunk, from byte `offset`
  // of them on. Returns what readv would. Call it without the engine's lock.
  virtual ssize_t ReadInPlace(int, const FrameHeader&, const MapEntry*, size_t) { return -1; }
  // Revokes zero-copy write access. Returns false if the memory could not be deregistered.
  virtual bool Revoke() { return true; }
  virtual bool revoked() const { return false; }
  virtual void Fail(const std::string& code, const std::string& message) = 0;
  ReceiveCounters counters() const { return counters_; }

  uint64_t generation = 0;  // version of the acknowledgement; each stream tracks the last it sent

 protected:
  Link* link_;
  int handle_;
  TransferName name_;
  ReceiveCore core_;
  ReceiveCounters counters_;
  RefusalLog refusals_;
  bool failed_ = false;
};

class PageReceiver final : public Receiver {
 public:
  PageReceiver(Link* link, int handle, TransferName name, uint64_t window_bytes,
               std::shared_ptr<Region> region, PageDigester digester);
  void Tick(uint64_t now_us) override;
  bool takes_pages() const override { return true; }
  // Allows zero-copy writes into the region, if the link and the device support them.
  void AllowZeroCopyWrites() { allows_zero_copy_writes_ = true; }
  // Declares that the region holds only zeros.
  void StartEmpty() { starts_empty_ = true; }
  // For the pages that writing allocates. See NumaPreference.
  void PreferNumaNodes(uint64_t nodes) { numa_nodes_ = nodes; }
  uint64_t ZeroCopyBytes(const Stream* stream) const override;
  std::optional<ZeroCopyGrant> OpenWindow(Stream* stream, uint64_t seq, Window window,
                                          std::string* why) override;
  void CloseWindows(int stream) override;
  ssize_t ReadInPlace(int socket, const FrameHeader& header, const MapEntry* map,
                      size_t offset) override;
  bool Revoke() override;
  bool revoked() const override { return revoked_; }
  const char* Check(const FrameHeader& header, Buffer* buffer) override;
  bool Take(const FrameHeader& header, Buffer* buffer, const DecodedChunk& decoded_chunk) override;
  void Fail(const std::string& code, const std::string& message) override;
  const PageDigests& digests() const { return digests_; }
  // Adds to `pages` every page received since the last call, even if that version was stale.
  void TakeReceivedPages(PageSet* pages);
  // Whether every chunk up to `seq` is written and every refused page has been received again.
  bool HasWrittenUpTo(uint64_t seq) const {
    return core_.cumulative() >= seq && refused_pages_.empty();
  }

 private:
  // Several threads write chunks at once. A thread holds a page's striped lock from the version
  // check until the last byte is written, so that an older chunk cannot overwrite a newer one.
  // A lock covers a huge page, because two threads that touch a new one at once both clear one.
  static constexpr uint64_t kStripePages = PageBatches::kHugePagePages;
  static constexpr size_t kStripes = 64;
  std::mutex& StripeOf(uint64_t page) { return stripes_[page / kStripePages % kStripes]; }
  std::mutex& StripeOfRun(uint64_t first, uint64_t end);
  bool ReadsInPlace() const;
  // Writes a claimed chunk from its checked `records`. Releases the lock meanwhile.
  void Write(const FrameHeader& header, const MapEntry* map, const uint8_t* records,
             PageDecoder* decoder);
  // Ends the write access of chunk `seq`. Releases the lock meanwhile.
  void CloseWindow(uint64_t seq);
  // Requires the page's lock. Returns false for a stale version; otherwise the caller writes the
  // page.
  bool Admit(uint64_t page, uint64_t seq);
  // Writes the consecutive pages [first, end), which must share one lock (see StripeOf). Skips
  // pages that already have a newer version, and returns the number written.
  uint32_t WriteRunIfNewer(uint64_t seq, uint64_t first, uint64_t end, bool zero,
                           const uint8_t* source);
  // These two require the pages' lock.
  void ClearRun(uint64_t first, uint64_t end);
  void WriteRun(uint64_t first, uint64_t end, const uint8_t* bytes);
  // Verifies consecutive pages that a zero-copy chunk has already written. Pages that fail the
  // check are added to `missing`, to be resent.
  uint32_t TakeWritten(uint64_t seq, uint64_t first, uint64_t end, const uint8_t* records,
                       std::vector<uint32_t>* missing);

  enum class WriteResult { kWritten, kStale, kMissing };
  // Requires the page's lock. `built` is the rebuilt page, or null if its base or content is
  // missing.
  WriteResult WriteRebuiltPage(uint64_t seq, uint64_t page, const uint8_t* built,
                               PageDigest digest);
  WriteResult WriteDeltaPage(uint64_t seq, uint64_t page, const DeltaRecord& delta, uint8_t* built);
  WriteResult WriteCopiedPage(uint64_t seq, uint64_t page, const CopyRecord& copy, uint8_t* built);
  WriteResult WriteCachedPage(uint64_t seq, uint64_t page, const ContentHash& hash, uint8_t* built);

  // The pages of a chunk that one StorageReader resolves.
  struct StoredPages {
    std::shared_ptr<StorageReader> reader;
    std::vector<uint32_t> pages;
    std::vector<ContentHash> names;     // until the read begins
    std::unique_ptr<StorageRead> read;  // null if the storage does not answer
  };
  // A chunk from its arrival until it is acknowledged.
  struct Arrival {
    void Count(uint64_t page, WriteResult write_result) {
      if (write_result == WriteResult::kWritten) admitted++;
      if (write_result == WriteResult::kMissing) missing.push_back(static_cast<uint32_t>(page));
    }
    // Returns false if none of the readers knows the name.
    bool AddStored(const StorageReaders& readers, uint64_t page, const ContentHash& name);
    bool is_read() const;
    uint64_t seq = 0, admitted = 0;
    std::vector<MapEntry> map;
    std::vector<uint32_t> missing;
    std::vector<StoredPages> stored;
    size_t stored_pages = 0;
    uint64_t deadline_us = 0;
  };
  // Lets the chunk be acknowledged, unless a write failed.
  void Finish(const Arrival& chunk);
  // The disks of this transfer. None if no more chunks may wait for them.
  StorageReaders Storage();
  // These two run without the engine's lock. WriteStoredPages refuses the pages that are not read.
  void BeginReading(Arrival* chunk);
  void WriteStoredPages(const StoredPages& stored, Arrival* chunk);
  void Wait(Arrival chunk);
  void OnWakeup();

  struct ChainedChunk {
    FrameHeader header;
    std::vector<MapEntry> map;
    std::vector<uint8_t> payload;
  };
  struct Chain {
    ChainDecoder decoder;
    bool is_decoding = false;
    uint32_t next_number = 0;
    std::map<uint32_t, ChainedChunk> waiting;  // by their number in the chain
  };
  void TakeChained(const FrameHeader& header, Buffer* buffer, PageDecoder* decoder);

  std::array<Chain, kChainsMax> chains_;
  // Reading threads share the wakeup, because they may outlive the engine.
  std::shared_ptr<const Wakeup> wakeup_;
  std::unique_ptr<WakeupWatch> wakeup_watch_;
  std::deque<Arrival> waiting_;
  size_t waiting_pages_ = 0;
  std::shared_ptr<Region> region_;
  const PageDigester digester_;
  PageDigests digests_;
  RefusedPages refused_pages_;
  PageSet received_pages_;
  std::array<std::mutex, kStripes> stripes_;
  uint64_t numa_nodes_ = 0;
  bool starts_empty_ = false;
  bool allows_zero_copy_writes_ = false;
  bool revoked_ = false;
  struct OpenedWindow {
    int stream;
    std::shared_ptr<RegionPin> pin;
  };
  std::map<uint64_t, OpenedWindow> windows_;               // by the sequence number of their chunk
  std::vector<std::shared_ptr<RegionPin>> stuck_windows_;  // the device refused to deregister them
};

}  // namespace dwcp
