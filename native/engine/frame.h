// The wire format of a bulk stream: a fixed little-endian header, then at most one body. The bytes
// are untrusted, so every length and bound is checked here before it is used.
#pragma once
#include <cstddef>
#include <cstdint>

#include "core/bounds.h"

namespace dwcp {

constexpr uint32_t kFrameMagic = 0x42435744;  // "DWCB"
constexpr uint8_t kFrameVersion = 1;
constexpr size_t kHeaderBytes = 48;
constexpr size_t kJoinBytesMax = 256;
constexpr size_t kChallengeBytes = 16;
constexpr uint32_t kMapEntriesMax = 4096;
constexpr uint32_t kMapBytesMax = kMapEntriesMax * 8;
constexpr uint32_t kChunkBytesMax = 16u << 20;
constexpr uint32_t kAckBytesMax = kOutstandingMax / 8;
constexpr uint32_t kRdmaOfferBytes = 16 + 8;
constexpr uint32_t kRdmaReasonBytesMax = 240;
constexpr uint32_t kRdmaTokenFrameBytes = 16;
// In a zero-copy chunk, the payload holds only the digest of each page.
constexpr uint32_t kZeroCopyRecordBytes = 8;
// A receiver tells the sender which pages it has cached. That list is sent in pieces, whose size
// and number have these limits.
constexpr uint32_t kContentPieceBytesMax = 1024;
constexpr uint32_t kContentPiecesMax = 4096;
// The most pages in a chunk. The limit on a chunk's bytes is not enough, because zero pages add no
// bytes but still take time to process.
constexpr uint32_t kPagesPerChunkMax = 16384;
// An encrypted body consists of the nonce, the ciphertext and the AES-GCM tag. The whole header is
// associated data, and its CRC field (`tag`) is zero.
constexpr uint32_t kEncryptionOverheadBytes = 12 + 16;
constexpr uint64_t kChunkFrameOverhead = kHeaderBytes + kMapBytesMax + kEncryptionOverheadBytes;

enum class FrameType : uint8_t {
  kChallenge = 1,
  kJoin = 2,
  kAccept = 3,
  kChunkPages = 4,
  kChunkBytes = 5,
  kAck = 6,
  kReset = 7,              // from the receiver: unknown transfer, so the sender must fail
  kPagesRefused = 8,       // from the receiver: pages to resend in full; `seq` numbers the first
  kRefusalsConfirmed = 9,  // from the sender: confirms all refusals up to number `seq`
  // From the receiver: a piece of the list of pages that it has cached. `seq` is the piece's index,
  // and `raw_bytes` is the number of pieces.
  kContent = 10,
  // RDMA setup, after the stream is attached and before its first chunk:
  kRdmaOffer = 11,   // from the listener: the token and rdma_cm port to connect with
  kRdmaReady = 12,   // from the dialler: the queue pair is up; the last frame on the socket
  kRdmaFailed = 13,  // from either side, with a reason: stay on TCP
  // Zero-copy writes:
  kZeroCopyGrant = 14,    // from the receiver: this stream may send zero-copy chunks
  kZeroCopyRefused = 15,  // from the receiver: the grant is revoked
  kPathQuery = 16,        // from the sender: destroy the queue pair with this token, and confirm
  kPathDestroyed = 17,    // from the receiver: that queue pair is destroyed and writes no more
  // Announces pages that were just written by RDMA, or that follow it over TCP (kPagesFollow). Its
  // payload is their digests.
  kChunkZeroCopy = 18,
  // The window of chunk `seq`: the memory that the receiver registers for its RDMA writes.
  kWindowRequest = 19,  // from the sender: register these pages
  kWindowGrant = 20,    // from the receiver: their address and key
  kWindowRefused = 21,  // from the receiver, with a reason: send the chunk as a copy
};

constexpr uint32_t kEndOfBytes = 1;
// Bit 1, in a zero-copy chunk: `raw_bytes` of pages come after the body, outside its CRC.
constexpr uint32_t kPagesFollow = 2;
// Bits 4-7 of a chunk's flags: the codec of its whole payload.
constexpr uint32_t kCodecShift = 4;
constexpr uint32_t kCodecMask = 0xfu << kCodecShift;
// Bit 8: the body is encrypted and authenticated.
constexpr uint32_t kEncrypted = 1u << 8;

// kChain is for chunks of pages only; see codec/chain.h.
enum class Codec : uint8_t { kNone = 0, kLz4 = 1, kZstd = 2, kChain = 3 };

// The sizes of the payload records; see EntryKind. A delta longer than kDeltaBytesMax saves too
// little, so the whole page is sent instead.
constexpr uint32_t kKnownBytes = 32;
constexpr uint32_t kDeltaHeaderBytes = 8 + 2 + 2;
constexpr uint32_t kDeltaBytesMax = 3072;
constexpr uint32_t kCopyBytes = 4 + 8;

// The kind of record that the payload has, before compression, for each page of a run.
// Old releases used 2, so it stays unused.
enum class EntryKind : uint8_t {
  kWhole = 0,  // 4096 bytes
  kKnown = 1,  // 32 bytes: the strong hash of a content that the receiver has
  kCopy = 3,   // u32 number of a page of the transfer, its digest; its own number if unchanged
  kDelta = 4,  // the changed cells; see codec/delta.h
  kZero = 8,   // nothing
};

// A registered memory range (address, length, rkey) that the peer may write to with RDMA. In
// kZeroCopyGrant only the length is given, which is that of the whole region.
struct ZeroCopyGrant {
  uint64_t address = 0;
  uint64_t bytes = 0;
  uint32_t key = 0;
  uint32_t zero = 0;
};
static_assert(sizeof(ZeroCopyGrant) == 24, "this struct is the wire format");

// Consecutive pages of a region.
struct Window {
  uint32_t first_page = 0;
  uint32_t page_count = 0;
};
static_assert(sizeof(Window) == 8, "this struct is the wire format");

struct FrameHeader {
  FrameType type;
  uint32_t body_bytes;  // everything after the header
  uint32_t epoch;
  uint64_t transfer_id;
  uint64_t seq;            // chunk: sequence from 1; ack: cumulative
  uint64_t credit;         // ack only: absolute bytes
  uint16_t refused;        // ack only: pages refused so far, modulo 2^16
  uint32_t map_entries;    // page chunk only
  uint32_t flags;          // kEncrypted, kEndOfBytes, kPagesFollow, the codec of a chunk
  uint32_t raw_bytes;      // chunk: bytes before encoding
  uint32_t encoded_bytes;  // chunk: bytes on the wire after the map
  uint32_t tag;            // CRC32C of the header (with a zero tag) and body; 0 if encrypted

  bool is_encrypted() const { return (flags & kEncrypted) != 0; }
  bool pages_follow() const {
    return type == FrameType::kChunkZeroCopy && (flags & kPagesFollow) != 0;
  }
  // The body's length after decryption.
  uint32_t plain_bytes() const {
    return is_encrypted() ? body_bytes - kEncryptionOverheadBytes : body_bytes;
  }
  bool is_chunk() const {
    return type == FrameType::kChunkPages || type == FrameType::kChunkBytes ||
           type == FrameType::kChunkZeroCopy;
  }
  // How much of the window the chunk uses. Zero-copy pages count in full, because a retransmission
  // would carry them in its payload. So do a stream's compressed bytes, because the receiver holds
  // them expanded.
  uint64_t credit_bytes() const {
    const uint32_t saved_bytes = type == FrameType::kChunkPages ? 0 : raw_bytes - encoded_bytes;
    return kHeaderBytes + uint64_t{body_bytes} + saved_bytes;
  }
  Codec codec() const { return static_cast<Codec>((flags & kCodecMask) >> kCodecShift); }
};

// A run of pages of one kind.
struct MapEntry {
  uint32_t first_page;
  uint32_t count_and_zero;  // bits 28-31: the kind
  uint32_t count() const { return count_and_zero & 0x0fffffffu; }
  EntryKind kind() const { return static_cast<EntryKind>(count_and_zero >> 28); }
  bool zero() const { return kind() == EntryKind::kZero; }
};

enum class FrameError { kNone, kMagic, kVersion, kCheck, kType, kLength, kName, kMap };
const char* FrameErrorText(FrameError error);

void WriteHeader(uint8_t* out, const FrameHeader& header);
// Parses a header and performs every check that does not need the body.
FrameError ReadHeader(const uint8_t* in, FrameHeader* out);
// Whether the chunk is uncompressed and has only whole and zero pages, so it needs no decoding.
bool IsPlain(const FrameHeader& header, const MapEntry* map);
// Checks that the runs are non-empty, ascending and within `page_count`, and that the header's
// payload length is possible for these runs.
FrameError CheckMap(const FrameHeader& header, const MapEntry* map, uint64_t page_count);
// The CRC of the serialized header, computed as if its `tag` field were zero.
uint32_t HeaderCrc(const uint8_t* header);
void PatchTag(uint8_t* header, uint32_t tag);
// Updates the header's own checksum, as WriteHeader does. Without that checksum, a corrupted length
// would make the receiver wait for a body that never comes.
void PatchCheck(uint8_t* header);

}  // namespace dwcp
