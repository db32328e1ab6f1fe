// The frames between the two transcoders of a connection: u8 kind, u32 length, body.
//
//   hello      u8 whether the sender keeps a cache
//   offer      the hash of each page that a later batch may leave out
//   held       u8 for each hash of the oldest offer: 1 for a page that the cache holds
//   batch      u64 barrier, u32 raw bytes, u32 marks, u32 packed bytes, u8 codec, and then,
//              compressed: the marks, then all bytes that were not left out
//   end        the program ended its stream
//   delivered  the oldest batch, or the end, was delivered to the program
//
// A mark locates a page in the batch. It is the page's offset times two, plus 1 for a zero page or
// 0 for the next offered page. A batch is delivered only once the receiving program has written
// `barrier` bytes in total.
#pragma once
#include <stdexcept>

#include "qemu/token_reader.h"
#include "relay/byte_queue.h"

namespace dwcp::relay {

using qemu::FieldReader;

enum class FrameKind : uint8_t { kHello = 1, kOffer, kHeld, kBatch, kEnd, kDelivered };

constexpr size_t kPage = qemu::kTargetPageBytes;
constexpr size_t kBatchBytesMax = 256 * 1024;
constexpr size_t kBatchHeadBytes = 21;
constexpr size_t kMarkBytes = 4;
constexpr size_t kFrameBytesMax = kBatchBytesMax + kPage;
// A sender stops reading from its local program while this much is undelivered. A receiver accepts
// twice as much, since the sender's last step can overshoot.
constexpr size_t kUndeliveredBytesMax = 16 << 20;
constexpr size_t kUndeliveredBatchesMax = 512;

// A fatal error on this connection. The message is shown to the operator.
struct Broken : std::runtime_error {
  using std::runtime_error::runtime_error;
};

inline void Require(bool holds, const char* otherwise) {
  if (!holds) throw Broken(otherwise);
}

inline void BeginFrame(ByteQueue* out, FrameKind kind, size_t body_bytes) {
  out->Put(static_cast<uint8_t>(kind));
  out->Put(static_cast<uint32_t>(body_bytes));
}

// Counts the pages that did not have to be sent, and the disk writes that were acknowledged without
// waiting for the remote NBD server.
struct Savings {
  uint64_t zero_pages = 0, known_pages = 0, unchanged_pages = 0, early_writes = 0;
};

}  // namespace dwcp::relay
