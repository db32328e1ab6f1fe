// The two ends of a transfer. These classes move the bytes; the rules are in core/.
#pragma once
#include <array>
#include <deque>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <vector>

#include "codec/chooser.h"
#include "codec/page_decoder.h"
#include "codec/page_encoder.h"
#include "core/link_core.h"
#include "core/owed_pages.h"
#include "core/page_batches.h"
#include "core/refusal_log.h"
#include "crypto/link_keys.h"
#include "engine/pollable.h"
#include "engine/transfer/staging.h"
#include "engine/transfer/transfer_name.h"
#include "memory/page_digests.h"
#include "memory/page_set.h"
#include "memory/region.h"
#include "memory/tracking/sent_pages.h"

namespace dwcp {

class Link;
class Stream;

struct SendCounters {
  uint64_t zero_pages = 0, duplicate_pages = 0, delta_pages = 0, compressed_pages = 0;
  uint64_t raw_pages = 0, raw_bytes = 0, wire_bytes = 0, acked_bytes = 0;
  uint64_t pending_pages = 0, local_bytes = 0, baseline_bytes = 0;
};

struct ReceiveCounters {
  uint64_t landed_pages = 0, stale_pages = 0, landed_bytes = 0, local_bytes = 0, wire_bytes = 0;
  uint64_t refused_pages = 0;
};

// A verified chunk as it is landed. A plain chunk has no records.
struct Landing {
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
  // A re-injection or a new chunk for this stream, or null. The caller's thread builds the chunk.
  Buffer* Pull(Stream* stream, bool* reinjected);
  // A stream that asks now would get a chunk.
  bool MayPull();
  void LimitOutstanding(uint64_t bytes) { core_.LimitOutstanding(bytes); }
  bool OnAck(const AckState& ack);
  // Is there something that only room in the window keeps back?
  bool WantsRoom();
  // An encode worker that asks now would get a chunk to build.
  virtual bool MayEncode() { return false; }
  // On a worker, under the lock, after MayEncode: builds one chunk ahead. Leaves the lock.
  virtual void EncodeAhead(PageEncoder*) {}
  // No new worker starts for a retired sender. The sender may be freed once encoding() is false.
  void Retire() { retired_ = true; }
  bool encoding() const { return encoding_ > 0; }
  // The receiver lacks the base or cached content of these pages. False for an impossible refusal.
  virtual bool OnRefused(uint64_t, const uint32_t*, size_t) { return false; }
  virtual uint64_t refusals_heard() const { return 0; }
  // This sender's chunks travel over the link's oldest stream only, however the link is tuned.
  void UseOneStream() { one_stream_ = true; }
  bool uses_one_stream() const { return one_stream_; }
  uint32_t StreamDown(int stream) { return core_.StreamDown(stream); }
  // See SendCore.
  uint32_t Settled(int stream) { return core_.Settled(stream); }
  bool HoldsBack(int stream) const { return !failed_ && core_.HoldsBack(stream); }
  virtual void Fail(const std::string& code, const std::string& message) = 0;
  virtual SendCounters counters() const = 0;
  // Gives all staging back; buffers that a stream still writes go back with that stream.
  void Drop();

 protected:
  friend class Engine;
  virtual bool HasWork() = 0;
  // Workers build the chunks, so a pull only takes a finished chunk.
  virtual bool EncodesAhead() const { return false; }
  virtual void Heard(const AckState&) {}
  // Turns a direct chunk that no card will write into a chunk that holds its pages. Goes Outside.
  virtual void Copy(Buffer*, Stream*) {}
  // Fills the buffer with the next chunk, names and seals it; false when there was nothing after
  // all. May go Outside, so other threads may be building at the same time.
  virtual bool Build(Buffer* buffer, Stream* stream) = 0;
  virtual void Released(const Buffer& buffer) = 0;
  virtual void Advanced() = 0;  // the cumulative moved
  bool HasRoom() const;
  // From here on the buffer is chunk `seq`, kept until acknowledged.
  void Keep(uint64_t seq, Buffer* buffer);
  // Header, map and tag around the payload from Build. `page_crcs` are those of a plain chunk's
  // pages, or null.
  void Seal(Buffer* buffer, uint64_t seq, FrameType type, uint32_t map_entries, uint32_t flags,
            const PageCrc* page_crcs, const std::shared_ptr<LinkKeys>& keys) const;

  Link* link_;
  int handle_;
  TransferName name_;
  SendCore core_;
  std::array<Buffer*, kOutstandingMax> staged_{};
  std::deque<uint64_t> ready_;  // built ahead, in no stream's hands yet
  uint32_t encoding_ = 0;       // workers that build right now
  uint64_t wire_bytes_ = 0;
  bool failed_ = false;
  bool retired_ = false;
  bool one_stream_ = false;
};

class PageSender final : public Sender {
 public:
  PageSender(Link* link, int handle, TransferName name, uint64_t window_bytes,
             std::shared_ptr<Region> region, PageDigester digester);
  // From the first chunk on: its own policy instead of the link's, and no known contents.
  void UsePolicy(const CodecPolicy& policy);
  // Lets a card read the pages in place. The call must precede the first write protection,
  // because pinning counts as writing.
  void Pin();
  // False when too many batches wait.
  bool Send(const PageSet& pages);
  // The sequence up to which chunks name every page that was queued. Empty while some wait.
  std::optional<uint64_t> LastSequence() const;
  void Fail(const std::string& code, const std::string& message) override;
  SendCounters counters() const override;
  uint64_t page_count() const { return region_->page_count(); }
  bool MayEncode() override;
  void EncodeAhead(PageEncoder* encoder) override;
  bool OnRefused(uint64_t first, const uint32_t* pages, size_t count) override;
  uint64_t refusals_heard() const override { return batches_.refusals_heard(); }

 private:
  using Share = PageBatches::Share;
  bool HasWork() override { return batches_.HasWork(); }
  bool EncodesAhead() const override;
  void Heard(const AckState& ack) override { batches_.Told(ack.refused); }
  bool Build(Buffer* buffer, Stream* stream) override;
  void BuildDirect(Buffer* buffer, Stream* stream, std::shared_ptr<const RegionPin> pin);
  void Copy(Buffer* buffer, Stream* stream) override;
  // Null unless the next chunk may be written by this stream's card.
  std::shared_ptr<const RegionPin> DirectPin(Stream* stream);
  Share TakeShare(uint32_t chunk_bytes);
  // How large the next chunk may be before it is encoded.
  uint32_t NextChunkBytes();
  void Count(const EncodedPages& built);
  void Released(const Buffer& buffer) override;
  void Advanced() override;
  // The peer's cache summary is about to arrive, and makes pages cheaper to send.
  bool AwaitsContent();

  std::shared_ptr<Region> region_;
  const PageDigester digester_;
  uint64_t content_since_us_ = 0;  // asked for the first time
  bool content_settled_ = false;
  PageBatches batches_;
  SendCounters counters_;
  bool all_zero_ = false;      // so was the last chunk
  uint8_t random_chunks_ = 0;  // one after the other, as far as that counts
  // The page count for an encoded chunk: as many pages as filled the last chunk.
  uint32_t pages_per_chunk_ = 0;
  CodecChooser& chooser() const;
  std::unique_ptr<CodecChooser> own_chooser_;
  std::shared_ptr<Baselines> baselines_;
  // Notes on the sent pages of a coarse region. A chunk built without the notes makes them void.
  std::shared_ptr<SentPages> sent_;
  std::vector<std::shared_ptr<const RegionPin>> pins_;  // one per domain
};

// A host's decision on whether the peer's cards may write into a region.
struct Granting {
  enum class State { kNo, kRefused, kLater, kGranted };
  State state = State::kNo;
  DirectGrant grant;
  std::string why;
};

// Receiving end.
class Receiver {
 public:
  Receiver(Link* link, int handle, TransferName name, uint64_t window_bytes, uint64_t page_count)
      : link_(link), handle_(handle), name_(name), core_(window_bytes, page_count) {}
  virtual ~Receiver() = default;

  const TransferName& name() const { return name_; }
  int handle() const { return handle_; }
  ReceiveCore& core() { return core_; }
  // The sender may name pages by contents that this host has.
  virtual bool takes_pages() const { return false; }
  // The reason why the chunk is invalid for this transfer, or null.
  virtual const char* Check(const FrameHeader& header, Buffer* buffer) = 0;
  // A verified, checked and claimed chunk. True when the buffer was kept. May go Outside.
  virtual bool Take(const FrameHeader& header, Buffer* buffer, const Landing& landing) = 0;
  RefusalLog& refusals() { return refusals_; }
  // Whether cards may write by this stream. May go Outside.
  virtual Granting GrantTo(Stream*) { return {}; }
  // No card writes any more. False when a device refused.
  virtual bool Revoke() { return true; }
  virtual bool revoked() const { return false; }
  virtual void Fail(const std::string& code, const std::string& message) = 0;
  ReceiveCounters counters() const { return counters_; }

  uint64_t generation = 0;  // of its acknowledgement; each stream remembers the last it sent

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
               std::shared_ptr<Region> region, PageDigester digester)
      : Receiver(link, handle, name, window_bytes, region->page_count()),
        region_(std::move(region)),
        digester_(std::move(digester)),
        digests_(region_->page_count()),
        owed_(region_->page_count()),
        news_(region_->page_count()) {}
  bool takes_pages() const override { return true; }
  // Cards may write pages into their places, where the link and the device allow it.
  void TakeWrites() { takes_writes_ = true; }
  Granting GrantTo(Stream* stream) override;
  bool Revoke() override;
  bool revoked() const override { return revoked_; }
  const char* Check(const FrameHeader& header, Buffer* buffer) override;
  bool Take(const FrameHeader& header, Buffer* buffer, const Landing& landing) override;
  void Fail(const std::string& code, const std::string& message) override;
  const PageDigests& digests() const { return digests_; }
  // Adds to `pages` those that came since the last time, be it that an older version did.
  void TakeLanded(PageSet* pages);
  // Every chunk up to `seq` has landed, and every refused page has come again.
  bool HasLanded(uint64_t seq) const { return core_.cumulative() >= seq && owed_.empty(); }

 private:
  // Chunks land on several threads. A thread holds a page's stripe from the version check to the
  // last byte, so that an older chunk cannot overtake a newer chunk half way.
  static constexpr uint64_t kStripePages = 256;
  static constexpr size_t kStripes = 64;
  std::mutex& StripeOf(uint64_t page) { return stripes_[page / kStripePages % kStripes]; }
  std::mutex& StripeOfRun(uint64_t first, uint64_t end);
  // Under the page's stripe. False for a stale version; otherwise the caller writes the page.
  bool Admit(uint64_t page, uint64_t seq);
  // The pages of one entry within one stripe. Returns how many were admitted.
  uint32_t LandRun(uint64_t seq, uint64_t first, uint64_t end, bool zero, const uint8_t* source);
  // LandRun for pages that a card wrote in place. Pages that fail the check go into `missing`.
  uint32_t TakeWritten(uint64_t seq, uint64_t first, uint64_t end, const uint8_t* records,
                       std::vector<uint32_t>* missing);

  enum class Landed { kHere, kStale, kMissing };
  // Under the page's stripe. `built` is the page, or null when this host lacks what a record names.
  Landed LandBuilt(uint64_t seq, uint64_t page, const uint8_t* built, PageDigest digest);
  Landed LandDelta(uint64_t seq, uint64_t page, const DeltaRecord& delta, uint8_t* built);
  Landed LandCopy(uint64_t seq, uint64_t page, const CopyRecord& copy, uint8_t* built);
  Landed LandKnown(uint64_t seq, uint64_t page, const uint8_t* record, uint8_t* built);

  std::shared_ptr<Region> region_;
  const PageDigester digester_;
  PageDigests digests_;
  OwedPages owed_;
  PageSet news_;
  std::array<std::mutex, kStripes> stripes_;
  bool takes_writes_ = false;
  bool revoked_ = false;
  bool pinning_ = false;                          // a thread is at it
  std::vector<std::shared_ptr<RegionPin>> pins_;  // one per domain
  std::vector<std::pair<const void*, std::string>> refused_pins_;
};

// The local end of a carried byte stream: a socket of this host that tells its owner when it is
// ready.
class LocalSocket final : public Pollable {
 public:
  using Ready = void (*)(void* owner, uint32_t events);
  LocalSocket(Engine* engine, int fd, uint32_t interest, void* owner, Ready ready);
  void OnEvents(uint32_t events) override { ready_(owner_, events); }
  void Watch(uint32_t bit, bool wanted) { Want(bit, wanted); }
  void Shut() { CloseFd(); }
  void Ignore() { Deafen(); }

 private:
  void* owner_;
  Ready ready_;
};

class ByteSender final : public Sender {
 public:
  // `listen_fd` accepts one connection at `path`; without a path it is the connection.
  ByteSender(Link* link, int handle, TransferName name, uint64_t window_bytes, int listen_fd,
             std::string path);
  ~ByteSender() override;
  void WriteReturn(const uint8_t* bytes, size_t count);
  void Fail(const std::string& code, const std::string& message) override;
  SendCounters counters() const override;

 private:
  bool HasWork() override { return readable_ && !ended_; }
  bool Build(Buffer* buffer, Stream* stream) override;
  void Released(const Buffer& buffer) override;
  void Advanced() override;
  void OnListener();
  void Carry(int fd);
  void OnLocal(uint32_t events);
  void FlushReturn();
  void Hide();

  std::unique_ptr<LocalSocket> listener_;
  std::unique_ptr<LocalSocket> local_;
  std::string path_;
  bool readable_ = false;
  bool ended_ = false;
  bool drained_ = false;
  uint64_t end_seq_ = 0;
  uint64_t local_bytes_ = 0;
  uint64_t acked_bytes_ = 0;
  std::vector<uint8_t> return_;
};

class ByteReceiver final : public Receiver {
 public:
  // `one_way`: somebody else reads from `fd`.
  ByteReceiver(Link* link, int handle, TransferName name, uint64_t window_bytes, int fd,
               bool one_way = false);
  ~ByteReceiver() override;
  const char* Check(const FrameHeader& header, Buffer* buffer) override;
  bool Take(const FrameHeader& header, Buffer* buffer, const Landing& landing) override;
  void Fail(const std::string& code, const std::string& message) override;
  // JavaScript has consumed this many return bytes, so more may be read.
  void ReturnTaken(size_t bytes);

 private:
  void OnLocal(uint32_t events);
  void Flush();
  void ReadReturn();

  std::unique_ptr<LocalSocket> local_;
  std::array<Buffer*, kOutstandingMax> held_{};  // by sequence, until written in order
  size_t write_offset_ = 0;
  bool return_ended_ = false;
  size_t return_untaken_bytes_ = 0;
};

}  // namespace dwcp
