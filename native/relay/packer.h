// The sending half of a transcoder: groups the local program's bytes into batches, omits zero pages
// and pages that the peer has cached, and compresses the rest.
#pragma once
#include <deque>
#include <vector>

#include "codec/payload_codec.h"
#include "relay/frames.h"
#include "relay/pace.h"

namespace dwcp::relay {

class Packer {
 public:
  Packer(ByteQueue* to_peer, Savings* savings);

  Pace& pace() { return pace_; }
  // Whether flow control allows more data. After checking, the caller may add up to about one
  // batch.
  bool HasCapacity() const;
  void AddBytes(const uint8_t* bytes, size_t count);
  // Adds a page to send. If `may_be_known` is true, the peer may have the page in its cache, and it
  // is worth a round trip to ask.
  void AddPage(const uint8_t* page, bool may_be_known);
  // Adds a barrier: the peer delivers the bytes added after it only once the receiving program (the
  // NBD server) has written `written_bytes` bytes of replies in total.
  void AddBarrier(uint64_t written_bytes);
  void End();
  // Sends the added data, except data that still waits for the peer to say which pages it has
  // cached. Stops early while the output queue `to_peer` is long, so that the link carries one
  // batch while the next is compressed.
  void Flush(uint64_t now_us);
  // Whether the program at the far end of the relay has received all data and the end of the
  // stream.
  bool done() const { return end_sent_ && sent_.empty(); }

  void OnHello(bool peer_caches);
  void OnHeld(const uint8_t* answers, size_t count);
  void OnDelivered(uint64_t now_us);

 private:
  struct Page {
    uint32_t offset;
    enum State : uint8_t { kZero, kOffered, kHeld } state;
  };
  struct Batch {
    std::vector<uint8_t> bytes;
    std::vector<Page> pages;
    uint64_t barrier = 0;
    size_t unanswered = 0;  // offered pages that await the peer's answer
  };
  struct Sent {
    uint64_t raw_bytes, wire_bytes, at_us;
  };

  void CloseBatch();
  void Offer(Batch* batch);
  void Send(const Batch& batch, uint64_t now_us);
  void Pack(const Batch& batch);
  // Compresses `packed_` into `compressed_`; kNone where compression gains nothing.
  Codec Compress();

  ByteQueue* to_peer_;
  Savings* savings_;
  Pace pace_;
  Compressor compressor_;
  ByteQueue packed_, compressed_;
  Batch open_;
  std::deque<Batch> waiting_;  // batches that await an offer's answer, and those behind them
  std::deque<Sent> sent_;
  uint64_t waiting_bytes_ = 0, sent_raw_bytes_ = 0, sent_wire_bytes_ = 0;
  double wire_share_ = 1;  // recent ratio of wire bytes to raw bytes
  bool greeted_ = false, peer_caches_ = false, was_full_ = false;
  bool offers_ = false;  // the last batch was offered
  bool ended_ = false, end_sent_ = false;
};

}  // namespace dwcp::relay
