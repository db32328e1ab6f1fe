// Staging buffers: one chunk each, re-used last in first out so that the next chunk is cache-warm.
#pragma once
#include <sys/mman.h>
#include <sys/uio.h>

#include <array>
#include <cstdint>
#include <cstring>
#include <memory>
#include <new>
#include <utility>
#include <vector>

#include "codec/content.h"
#include "core/check.h"
#include "crypto/encryptor.h"
#include "engine/frame.h"
#include "engine/transfer/region_pin.h"
#include "memory/spliced_memory.h"

namespace dwcp {

// Fills `parts` with the non-empty rest of `whole` from byte `offset` on. Returns the part count.
template <size_t N>
int IovecsFrom(size_t offset, const std::array<iovec, N>& whole, iovec* parts) {
  int count = 0;
  for (const iovec& part : whole) {
    if (offset >= part.iov_len) {
      offset -= part.iov_len;
      continue;
    }
    parts[count++] = {static_cast<uint8_t*>(part.iov_base) + offset, part.iov_len - offset};
    offset = 0;
  }
  return count;
}

// A socket may take a `kCiphertext` payload by reference, which saves the kernel's copy. TCP can
// transmit such memory at any later time, even after the peer has acknowledged the chunk. So it
// never holds plaintext, and is unmapped instead of being returned to the heap.
enum class PayloadKind { kAnything, kCiphertext };

struct Buffer {
  explicit Buffer(size_t bytes, PayloadKind kind = PayloadKind::kAnything) : payload_kind(kind) {
    Reserve(bytes);
  }
  ~Buffer() { Free(); }
  Buffer(const Buffer&) = delete;
  Buffer& operator=(const Buffer&) = delete;

  void Reserve(size_t bytes) {
    if (bytes <= capacity) return;
    Free();
    payload = Allocate(payload_kind, bytes);
    capacity = bytes;
  }
  void Free() {
    pins = Pins{};
    if (payload != nullptr) Deallocate(payload_kind, payload, capacity);
    payload = nullptr;
    capacity = 0;
  }
  uint8_t* header() { return meta; }
  MapEntry* map() { return reinterpret_cast<MapEntry*>(meta + kHeaderBytes); }
  uint32_t map_entries() const { return (meta_bytes - kHeaderBytes) / sizeof(MapEntry); }
  bool is_zero_copy() const { return source_pin != nullptr || follows != nullptr; }
  uint64_t frame_bytes() const {
    return meta_bytes + uint64_t{payload_bytes} +
           (encryptor == nullptr ? 0 : kEncryptionOverheadBytes);
  }
  // The size of the frame plus that of any zero-copy pages.
  uint64_t wire_bytes() const { return frame_bytes() + (is_zero_copy() ? raw_bytes : 0); }
  // As FrameHeader::credit_bytes, for a zero-copy chunk or a chunk of a byte stream.
  uint64_t credit_bytes() const { return frame_bytes() + raw_bytes - payload_bytes; }

  // FillIovecs fills `parts` with the frame's bytes from `offset` on, and returns the number of
  // iovecs.
  static constexpr int kIovecsMax = 5;
  int FillIovecs(size_t offset, iovec* parts) {
    DWCP_CHECK(!pooled, "a buffer that is being sent is not in the free pool");
    const bool is_encrypted = encryptor != nullptr;
    return IovecsFrom<kIovecsMax>(offset,
                                  {{{meta, kHeaderBytes},
                                    {nonce, is_encrypted ? kNonceBytes : 0},
                                    {meta + kHeaderBytes, meta_bytes - kHeaderBytes},
                                    {payload, payload_bytes},
                                    {auth_tag, is_encrypted ? kAuthTagBytes : 0}}},
                                  parts);
  }
  // Encrypts the body under the encryptor's current key. The buffer holds ciphertext from then on,
  // so a resent chunk has identical bytes.
  void Encrypt(const std::shared_ptr<Encryptor>& by) {
    DWCP_CHECK(encryptor == nullptr, "a chunk is encrypted only once");
    DWCP_CHECK(
        payload_kind == PayloadKind::kAnything || sources.size() * kPageBytes == payload_bytes,
        "plaintext never lies where a socket may read it");
    encryptor = by;
    EncryptBody();
    sources.clear();
  }
  // Decrypts the chunk with `former` and encrypts it with `encryptor` under a fresh nonce, since no
  // plaintext is kept. Returns false if the buffer was corrupted in memory.
  bool Reencrypt(Encryptor* former) {
    if (payload_kind == PayloadKind::kCiphertext) MoveToHeap();
    if (!former->Decrypt(nonce, {meta, kHeaderBytes}, Body().data(), 2, auth_tag)) return false;
    EncryptBody();
    return true;
  }

  // The RDMA memory registrations of this buffer, kept for as long as the payload is allocated.
  struct Pins {
    std::shared_ptr<const void> payload, meta;
    const void* domain = nullptr;
    uint32_t payload_key = 0, meta_key = 0;
  };
  Pins pins;
  // For zero-copy over RDMA: the local registration to read from, and the remote range to write to.
  std::shared_ptr<RegionPin> source_pin;
  ZeroCopyGrant grant;
  // For zero-copy over TCP: the region whose pages follow the frame.
  std::shared_ptr<const Region> follows;
  PayloadKind payload_kind;
  // The plaintext pages that Encrypt reads for a `kCiphertext` payload.
  std::vector<const uint8_t*> sources;
  // Its pages, if other VMs may refer to them once the chunk is acknowledged.
  std::vector<PageWithCrc> offered_pages;
  bool may_sources_change = true;
  uint8_t* payload = nullptr;
  size_t capacity = 0;
  uint32_t meta_bytes = 0;  // header and map
  uint32_t payload_bytes = 0;
  uint32_t raw_bytes = 0;        // the payload's length before the codec
  uint32_t page_count = 0;       // pages in this chunk, including zero pages
  uint32_t refusable_pages = 0;  // of these, the pages that the receiver may refuse
  uint32_t stored_pages = 0;     // of those, the references to shared storage
  bool end = false;              // the last chunk of a byte stream
  int writers = 0;               // streams that are sending it right now
  int stream = -1;               // the stream that sent it last
  uint32_t tuning = 0;           // the link's settings version when it was built
  bool resent = false;           // more than one stream has carried it
  bool consumed = false;         // the peer has read it from the only socket that carried it
  bool pooled = false;           // free in the pool, and may be overwritten
  bool released = false;         // return it to the pool once `writers` is 0
  std::shared_ptr<Encryptor> encryptor;  // set once an outgoing chunk is encrypted
  uint8_t nonce[kNonceBytes];
  uint8_t auth_tag[kAuthTagBytes];
  alignas(64) uint8_t meta[kHeaderBytes + kMapBytesMax];

 private:
  std::array<CipherSpan, 2> Body() {
    return {{{meta + kHeaderBytes, meta_bytes - kHeaderBytes},
             {payload, payload_bytes, nullptr, sources.empty() ? nullptr : sources.data(),
              may_sources_change}}};
  }
  void EncryptBody() {
    encryptor->EncryptChunk({meta, kHeaderBytes}, Body().data(), 2, nonce, auth_tag);
  }
  void MoveToHeap() {
    uint8_t* const moved = Allocate(PayloadKind::kAnything, capacity);
    std::memcpy(moved, payload, payload_bytes);
    pins = Pins{};
    Deallocate(std::exchange(payload_kind, PayloadKind::kAnything), std::exchange(payload, moved),
               capacity);
  }
  static uint8_t* Allocate(PayloadKind payload_kind, size_t bytes) {
    if (payload_kind == PayloadKind::kAnything)
      return static_cast<uint8_t*>(::operator new (bytes, std::align_val_t{kPageBytes}));
    return MapSplicedMemory(bytes);
  }
  static void Deallocate(PayloadKind payload_kind, uint8_t* memory, size_t bytes) {
    if (payload_kind == PayloadKind::kAnything)
      return ::operator delete (memory, std::align_val_t{kPageBytes});
    munmap(memory, bytes);
  }
};

class BufferPool {
 public:
  explicit BufferPool(size_t chunk_bytes) : chunk_bytes_(chunk_bytes) {}
  Buffer* Take(PayloadKind payload_kind = PayloadKind::kAnything) {
    was_used_ = true;
    std::vector<Buffer*>& own = FreeOf(payload_kind);
    // Reencrypt turns buffers into the first kind. Turning them back keeps the pool from growing.
    if (own.empty() && payload_kind == PayloadKind::kCiphertext &&
        FreeOf(PayloadKind::kAnything).size() > kSpareMax) {
      own.push_back(FreeOf(PayloadKind::kAnything).back());
      FreeOf(PayloadKind::kAnything).pop_back();
      own.back()->Free();
      own.back()->payload_kind = payload_kind;
    }
    if (own.empty()) {
      all_.push_back(std::make_unique<Buffer>(chunk_bytes_, payload_kind));
      for (auto& each : free_) each.reserve(all_.size());
      return all_.back().get();
    }
    Buffer* buffer = own.back();
    own.pop_back();
    buffer->pooled = false;
    buffer->Reserve(chunk_bytes_);
    return buffer;
  }
  void Give(Buffer* buffer) {
    DWCP_CHECK(!buffer->pooled, "a buffer is given back once");
    DWCP_CHECK(buffer->writers == 0, "no stream still sends a buffer that is given back");
    buffer->meta_bytes = buffer->payload_bytes = buffer->raw_bytes = buffer->page_count = 0;
    buffer->pooled = was_used_ = true;
    buffer->refusable_pages = buffer->stored_pages = 0;
    // A socket may still have to deliver these bytes. It keeps the pages that are unmapped here.
    if (buffer->payload_kind == PayloadKind::kCiphertext && !buffer->consumed) buffer->Free();
    buffer->released = buffer->end = buffer->resent = buffer->consumed = false;
    buffer->offered_pages.clear();
    buffer->encryptor.reset();
    buffer->source_pin.reset();
    buffer->follows.reset();
    FreeOf(buffer->payload_kind).push_back(buffer);
  }
  // Frees the payloads of a pool that has been unused for a while, and returns whether it had any.
  // Otherwise a host would keep the buffers of its busiest moment with every peer.
  bool FreeIfIdle(uint64_t now_us) {
    if (std::exchange(was_used_, false)) used_us_ = now_us;
    if (now_us - used_us_ < kIdleUs) return false;
    bool has_freed = false;
    for (const auto& buffer : all_) {
      if (!buffer->pooled || buffer->capacity == 0) continue;
      buffer->Free();
      has_freed = true;
    }
    return has_freed;
  }
  // Applies to buffers that are taken from now on. Buffers in use keep their size.
  void SetChunkBytes(size_t chunk_bytes) { chunk_bytes_ = chunk_bytes; }
  uint64_t bytes() const {
    uint64_t sum = 0;
    for (const auto& buffer : all_) sum += buffer->capacity;
    return sum;
  }

 private:
  // Left for receiving, so that a link that is busy both ways does not keep converting buffers.
  static constexpr size_t kSpareMax = 4;
  static constexpr uint64_t kIdleUs = 5000000;

  std::vector<Buffer*>& FreeOf(PayloadKind payload_kind) {
    return free_[static_cast<size_t>(payload_kind)];
  }

  size_t chunk_bytes_;
  bool was_used_ = false;
  uint64_t used_us_ = 0;
  std::vector<std::unique_ptr<Buffer>> all_;
  std::array<std::vector<Buffer*>, 2> free_;
};

}  // namespace dwcp
