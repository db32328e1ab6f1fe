// Builds the map and the payload of one chunk. Each page takes its cheapest form: zero, copy,
// delta, known content or whole. The codec then compresses the payload. Each thread has its own
// encoder.
#pragma once
#include <cstddef>
#include <cstdint>
#include <memory>
#include <vector>

#include "codec/chain.h"
#include "codec/content.h"
#include "codec/page_history.h"
#include "codec/payload_codec.h"
#include "engine/frame.h"

namespace dwcp {

// What the encoder may use to avoid sending a page in full: what was sent before (`history`),
// and knowledge of the peer's cache (`filter`). Either may be null.
struct EncodeContext {
  PageHistory* history = nullptr;
  ContentFilter* filter = nullptr;
  uint64_t seq = 0;
  uint64_t acked_seq = 0;                    // every chunk up to here was acknowledged
  bool whole = false;                        // the peer refused these pages, so send them in full
  std::vector<PageWithCrc>* crcs = nullptr;  // gets every page that is not zero
};

struct EncodedPages {
  Codec codec = Codec::kNone;
  bool random = false;  // compression was skipped, because the payload looks random
  uint32_t map_entries = 0;
  uint32_t raw_bytes = 0;
  uint32_t encoded_bytes = 0;
  uint32_t zero = 0, known = 0, delta = 0, copied = 0, whole = 0;  // pages
  uint32_t pages() const { return zero + refusable() + whole; }
  // The number of pages sent as a reference to data at the peer. The peer refuses such a page if it
  // lacks that data.
  uint32_t refusable() const { return known + delta + copied; }
};

class PageEncoder {
 public:
  // Starts a new chunk. `map` receives the list of the chunk's pages, one entry per run of pages,
  // and must have space for kMapEntriesMax entries.
  void Begin(MapEntry* map, uint32_t chunk_bytes, const EncodeContext& context);
  // Whether the chunk is so full that one more page might not fit into it.
  bool full() const;
  // Pages must ascend. `bytes` may change during the call: encoding works on one copy.
  void Add(uint64_t page, const void* bytes);
  // Writes the chunk's payload to `out`, compressed if that saves enough. `out` must have space for
  // the `chunk_bytes` that were passed to Begin. Codec::kChain needs a `chain`.
  EncodedPages Finish(CodecChoice choice, ChainEncoder* chain, uint8_t* out);

 private:
  void Name(uint64_t page, EntryKind kind);
  // These two replace the page at the end of the payload with a shorter record, if they can.
  bool AddFromHistory(uint64_t page, PageCrc crc);
  bool AddKnown(uint64_t page, PageCrc crc);
  // Returns the compressed size, or 0 if that gains too little.
  size_t Compress(CodecChoice choice, ChainEncoder* chain, uint8_t* out);

  struct Free {
    void operator()(uint8_t* bytes) const;
  };
  MapEntry* map_ = nullptr;
  EncodeContext context_;
  EncodedPages result_;
  uint32_t chunk_bytes_ = 0;
  size_t capacity_ = 0;
  std::unique_ptr<uint8_t[], Free> payload_;
  Compressor compressor_;
};

}  // namespace dwcp
