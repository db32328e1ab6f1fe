// The receiving half of a compressed relay connection. It tells the peer which pages are already in
// this host's cache, and unpacks the peer's batches into the original bytes. Batches are queued
// while still packed, so that the frames behind them are not delayed.
#pragma once
#include <deque>
#include <vector>

#include "codec/payload_codec.h"
#include "relay/frames.h"
#include "relay/page_cache.h"

namespace dwcp::relay {

class Unpacker {
 public:
  // `cache` may be null.
  Unpacker(ByteQueue* to_peer, PageCache* cache);

  void OnOffer(const uint8_t* hashes, size_t bytes);
  void OnBatch(const uint8_t* body, size_t bytes);
  void OnEnd();

  // Appends the next batch to `out`, or handles the end of the stream. Returns false if there is
  // nothing to deliver, or if the batch must wait until the local NBD server has written more than
  // its current `written_bytes` bytes of replies (the batch's barrier).
  bool Deliver(uint64_t written_bytes, ByteQueue* out);
  bool HasBarrierBeyond(uint64_t written_bytes) const {
    return !batches_.empty() && batches_.front().barrier > written_bytes;
  }
  bool done() const { return done_; }

 private:
  struct Batch {
    uint64_t barrier;
    uint32_t raw_bytes, marks, packed_bytes;
    Codec codec;
    std::vector<uint8_t> body;
  };
  struct Offered {
    ContentHash hash;
    // The page with this hash, or empty if the cache lacks it. It is copied, because we tell the
    // peer not to send it, and the cache may evict it before it is needed.
    std::vector<uint8_t> page;
  };

  const uint8_t* Decompress(const Batch& batch);
  void Unpack(const Batch& batch, ByteQueue* out);
  void UnpackOffered(FieldReader* rest, ByteQueue* out);

  ByteQueue* to_peer_;
  PageCache* cache_;
  Decompressor decompressor_;
  ByteQueue decompressed_batch_;
  std::deque<Batch> batches_;
  std::deque<Offered> offered_;
  size_t waiting_bytes_ = 0;
  bool ended_ = false, done_ = false;
};

}  // namespace dwcp::relay
