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

#include "core/check.h"
#include "crypto/sealer.h"
#include "engine/frame.h"
#include "engine/transfer/region_pin.h"

namespace dwcp {

// Fills `parts` with the non-empty rest of `whole` from byte `offset` on. Returns the part count.
template <size_t N>
int PartsFrom(size_t offset, const std::array<iovec, N>& whole, iovec* parts) {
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
enum class Holds { kAnything, kCiphertext };

struct Buffer {
  explicit Buffer(size_t bytes, Holds kind = Holds::kAnything) : holds(kind) { Reserve(bytes); }
  ~Buffer() { Free(); }
  Buffer(const Buffer&) = delete;
  Buffer& operator=(const Buffer&) = delete;

  void Reserve(size_t bytes) {
    if (bytes <= capacity) return;
    Free();
    payload = Allocate(holds, bytes);
    capacity = bytes;
  }
  void Free() {
    pins = Pins{};
    if (payload != nullptr) Deallocate(holds, payload, capacity);
    payload = nullptr;
    capacity = 0;
  }
  uint8_t* header() { return meta; }
  MapEntry* map() { return reinterpret_cast<MapEntry*>(meta + kHeaderBytes); }
  uint32_t map_entries() const { return (meta_bytes - kHeaderBytes) / sizeof(MapEntry); }
  bool is_zero_copy() const { return direct != nullptr || follows != nullptr; }
  uint64_t frame_bytes() const {
    return meta_bytes + uint64_t{payload_bytes} + (sealer == nullptr ? 0 : kSealBytes);
  }
  // The size of the frame plus that of any zero-copy pages.
  uint64_t wire_bytes() const { return frame_bytes() + (is_zero_copy() ? raw_bytes : 0); }
  // How much of the flow-control window this chunk uses. Zero-copy pages count in full, although
  // they are not in the frame.
  uint64_t credit_bytes() const {
    return is_zero_copy() ? meta_bytes + uint64_t{raw_bytes} : frame_bytes();
  }

  // Parts fills `parts` with the frame's bytes from `offset` on, and returns the number of iovecs.
  static constexpr int kPartsMax = 5;
  int Parts(size_t offset, iovec* parts) {
    DWCP_CHECK(!pooled, "a buffer that is being sent is not in the free pool");
    const bool sealed = sealer != nullptr;
    return PartsFrom<kPartsMax>(offset,
                                {{{meta, kHeaderBytes},
                                  {nonce, sealed ? kNonceBytes : 0},
                                  {meta + kHeaderBytes, meta_bytes - kHeaderBytes},
                                  {payload, payload_bytes},
                                  {seal_tag, sealed ? kSealTagBytes : 0}}},
                                parts);
  }
  // Encrypts the body under the sealer's current key. The buffer holds ciphertext from then on, so
  // a resent chunk has identical bytes.
  void Seal(const std::shared_ptr<Sealer>& by) {
    DWCP_CHECK(sealer == nullptr, "a chunk is encrypted only once");
    DWCP_CHECK(holds == Holds::kAnything || sources.size() * 4096 == payload_bytes,
               "plaintext never lies where a socket may read it");
    sealer = by;
    Encrypt();
    sources.clear();
  }
  // Decrypts the chunk with `former` and encrypts it with `sealer` under a fresh nonce, since no
  // plaintext is kept. Returns false if the buffer was corrupted in memory.
  bool Reseal(Sealer* former) {
    if (holds == Holds::kCiphertext) MoveToHeap();
    if (!former->Unseal(nonce, {meta, kHeaderBytes}, Body().data(), 2, seal_tag)) return false;
    Encrypt();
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
  std::shared_ptr<RegionPin> direct;
  DirectGrant grant;
  // For zero-copy over TCP: the region whose pages follow the frame.
  std::shared_ptr<const Region> follows;
  Holds holds;
  // The pages that Seal encrypts into a `kCiphertext` payload.
  std::vector<const uint8_t*> sources;
  bool may_sources_change = true;
  uint8_t* payload = nullptr;
  size_t capacity = 0;
  uint32_t meta_bytes = 0;  // header and map
  uint32_t payload_bytes = 0;
  uint32_t raw_bytes = 0;          // the payload's length before the codec
  uint32_t page_count = 0;         // pages in this chunk, including zero pages
  uint32_t named_pages = 0;        // of these, the pages that the receiver may refuse
  uint32_t stored_pages = 0;       // of those, the references to shared storage
  bool end = false;                // the last chunk of a byte stream
  int writers = 0;                 // streams that are sending it right now
  int stream = -1;                 // the stream that sent it last
  uint32_t tuning = 0;             // the link's settings version when it was built
  bool resent = false;             // more than one stream has carried it
  bool consumed = false;           // the peer has read it from the only socket that carried it
  bool pooled = false;             // free in the pool, and may be overwritten
  bool released = false;           // return it to the pool once `writers` is 0
  std::shared_ptr<Sealer> sealer;  // set once an outgoing chunk is encrypted
  uint8_t nonce[kNonceBytes];
  uint8_t seal_tag[kSealTagBytes];
  alignas(64) uint8_t meta[kHeaderBytes + kMapBytesMax];

 private:
  std::array<SealPart, 2> Body() {
    return {{{meta + kHeaderBytes, meta_bytes - kHeaderBytes},
             {payload, payload_bytes, nullptr, sources.empty() ? nullptr : sources.data(),
              may_sources_change}}};
  }
  void Encrypt() { sealer->SealChunk({meta, kHeaderBytes}, Body().data(), 2, nonce, seal_tag); }
  void MoveToHeap() {
    uint8_t* const moved = Allocate(Holds::kAnything, capacity);
    std::memcpy(moved, payload, payload_bytes);
    pins = Pins{};
    Deallocate(std::exchange(holds, Holds::kAnything), std::exchange(payload, moved), capacity);
  }
  static uint8_t* Allocate(Holds holds, size_t bytes) {
    if (holds == Holds::kAnything)
      return static_cast<uint8_t*>(::operator new (bytes, std::align_val_t{4096}));
    void* const mapped =
        mmap(nullptr, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (mapped == MAP_FAILED) throw std::bad_alloc();
    return static_cast<uint8_t*>(mapped);
  }
  static void Deallocate(Holds holds, uint8_t* memory, size_t bytes) {
    if (holds == Holds::kAnything) return ::operator delete (memory, std::align_val_t{4096});
    munmap(memory, bytes);
  }
};

class BufferPool {
 public:
  explicit BufferPool(size_t chunk_bytes) : chunk_bytes_(chunk_bytes) {}
  Buffer* Take(Holds holds = Holds::kAnything) {
    std::vector<Buffer*>& own = FreeOf(holds);
    // Reseal turns buffers into the first kind. Turning them back keeps the pool from growing.
    if (own.empty() && holds == Holds::kCiphertext && FreeOf(Holds::kAnything).size() > kSpareMax) {
      own.push_back(FreeOf(Holds::kAnything).back());
      FreeOf(Holds::kAnything).pop_back();
      own.back()->Free();
      own.back()->holds = holds;
    }
    if (own.empty()) {
      all_.push_back(std::make_unique<Buffer>(chunk_bytes_, holds));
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
    buffer->pooled = true;
    buffer->named_pages = buffer->stored_pages = 0;
    // A socket may still have to deliver these bytes. It keeps the pages that are unmapped here.
    if (buffer->holds == Holds::kCiphertext && !buffer->consumed) buffer->Free();
    buffer->released = buffer->end = buffer->resent = buffer->consumed = false;
    buffer->sealer.reset();
    buffer->direct.reset();
    buffer->follows.reset();
    FreeOf(buffer->holds).push_back(buffer);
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

  std::vector<Buffer*>& FreeOf(Holds holds) { return free_[static_cast<size_t>(holds)]; }

  size_t chunk_bytes_;
  std::vector<std::unique_ptr<Buffer>> all_;
  std::array<std::vector<Buffer*>, 2> free_;
};

}  // namespace dwcp
