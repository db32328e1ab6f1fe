// A chain is a series of chunks that are compressed as one zstd stream, so that each can refer to
// the 32 MiB before it. Its chunks must be decoded once each, and in order.
//
// A chained payload is a ChainPlace and then the next part of the stream. That part holds the
// chunk's records with relative pointers, and then the PointerBase of each whole page.
#pragma once
#include <cstddef>
#include <cstdint>
#include <optional>
#include <vector>

#include "codec/relative_pointers.h"
#include "engine/frame.h"
#include "memory/page_table.h"

struct ZSTD_CCtx_s;
struct ZSTD_DCtx_s;

namespace dwcp {

// These two bound the receiver's memory for a transfer.
constexpr uint16_t kChainsMax = 4;
constexpr unsigned kChainWindowLog = 25;

constexpr int kQuickChainLevel = 1, kThoroughChainLevel = 2;

struct ChainPlace {
  // Returns nothing unless the payload begins with a valid place.
  static std::optional<ChainPlace> Read(const uint8_t* payload, size_t bytes);

  uint32_t number;         // counts the chain's chunks from 0
  uint16_t chain;          // below kChainsMax
  uint16_t starts_afresh;  // 1 if a new zstd stream begins here
};
static_assert(sizeof(ChainPlace) == 8, "this struct is the wire format");

class ChainEncoder {
 public:
  explicit ChainEncoder(uint16_t chain) : next_{0, chain, 1} {}

  // Forgets the earlier chunks, and frees its memory until the next one.
  void Restart(int level);
  int level() const { return level_; }
  // Returns the payload's size, and the chunk must then be sent. Returns 0 if it would not be
  // smaller than the records, and the chain goes on without it. Only then are `records` intact.
  size_t Compress(const MapEntry* map, uint32_t entries, uint8_t* records, size_t bytes,
                  uint8_t* out);

 private:
  void StartStream();

  ChainPlace next_;
  int level_ = kQuickChainLevel;
  std::optional<PageTable<uint8_t>> memory_;
  ZSTD_CCtx_s* zstd_ = nullptr;  // lies in `memory_`
  std::vector<uint32_t> whole_pages_;
  std::vector<PointerBase> bases_;
};

class ChainDecoder {
 public:
  // Decodes the chain's next chunk into `out`, which then begins with the checked records. After
  // false, the rest of the chain is lost. Precondition: CheckMap accepted the map.
  bool Decompress(const FrameHeader& header, const MapEntry* map, const uint8_t* payload,
                  std::vector<uint8_t>* out);

 private:
  void StartStream();

  std::optional<PageTable<uint8_t>> memory_;
  ZSTD_DCtx_s* zstd_ = nullptr;  // lies in `memory_`
  std::vector<uint32_t> whole_pages_;
};

}  // namespace dwcp
