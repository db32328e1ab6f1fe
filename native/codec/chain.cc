#include "codec/chain.h"

// For contexts in memory of our own: huge pages make the search a sixth faster.
#define ZSTD_STATIC_LINKING_ONLY
#include <zstd.h>

#include <cstring>

#include "codec/records.h"
#include "core/check.h"

namespace dwcp {
namespace {

// zstd's own levels have tables for windows of a few MiB, and would forget most of this one. Across
// so long a distance, a match of under 6 bytes costs more than it saves.
ZSTD_compressionParameters SettingsFor(int level) {
  ZSTD_compressionParameters settings{};
  settings.windowLog = kChainWindowLog;
  settings.chainLog = ZSTD_CHAINLOG_MIN;
  const bool is_thorough = level == kThoroughChainLevel;
  settings.strategy = is_thorough ? ZSTD_lazy : ZSTD_fast;
  settings.hashLog = is_thorough ? 23 : 21;
  settings.searchLog = is_thorough ? 5 : 1;
  settings.minMatch = is_thorough ? 6 : 7;
  return settings;
}

uint8_t* Allocate(std::optional<PageTable<uint8_t>>* memory, size_t bytes) {
  memory->emplace(bytes).UseHugePages();
  return &(**memory)[0];
}

}  // namespace

std::optional<ChainPlace> ChainPlace::Read(const uint8_t* payload, size_t bytes) {
  ChainPlace place;
  if (bytes < sizeof place) return std::nullopt;
  std::memcpy(&place, payload, sizeof place);
  if (place.chain >= kChainsMax || place.starts_afresh > 1) return std::nullopt;
  return place;
}

void ChainEncoder::Restart(int level) {
  level_ = level;
  next_.starts_afresh = 1;
  zstd_ = nullptr;
  memory_.reset();
}

void ChainEncoder::StartStream() {
  if (zstd_ != nullptr) {
    ZSTD_CCtx_reset(zstd_, ZSTD_reset_session_only);
    return;
  }
  const ZSTD_compressionParameters settings = SettingsFor(level_);
  const size_t bytes = ZSTD_estimateCStreamSize_usingCParams(settings);
  zstd_ = ZSTD_initStaticCStream(Allocate(&memory_, bytes), bytes);
  DWCP_CHECK(zstd_ != nullptr, "zstd fits the memory that it asked for");
  ZSTD_CCtx_reset(zstd_, ZSTD_reset_session_and_parameters);
  ZSTD_CCtx_setParameter(zstd_, ZSTD_c_windowLog, static_cast<int>(settings.windowLog));
  ZSTD_CCtx_setParameter(zstd_, ZSTD_c_chainLog, static_cast<int>(settings.chainLog));
  ZSTD_CCtx_setParameter(zstd_, ZSTD_c_strategy, settings.strategy);
  ZSTD_CCtx_setParameter(zstd_, ZSTD_c_hashLog, static_cast<int>(settings.hashLog));
  ZSTD_CCtx_setParameter(zstd_, ZSTD_c_searchLog, static_cast<int>(settings.searchLog));
  ZSTD_CCtx_setParameter(zstd_, ZSTD_c_minMatch, static_cast<int>(settings.minMatch));
}

size_t ChainEncoder::Compress(const MapEntry* map, uint32_t entries, uint8_t* records, size_t bytes,
                              uint8_t* out) {
  const bool is_valid = CheckRecords(map, entries, records, bytes, &whole_pages_);
  DWCP_CHECK(is_valid && bytes > sizeof next_, "a chain gets well-formed records");
  bases_.clear();
  for (const uint32_t offset : whole_pages_) {
    bases_.push_back(FindPointerBase(records + offset));
    ToggleRelativePointers(records + offset, bases_.back());
  }
  if (next_.starts_afresh) StartStream();
  std::memcpy(out, &next_, sizeof next_);
  ZSTD_outBuffer output{out, bytes - 1, sizeof next_};
  ZSTD_inBuffer pages{records, bytes, 0};
  ZSTD_inBuffer bases{bases_.data(), bases_.size() * sizeof(PointerBase), 0};
  const size_t status = ZSTD_compressStream2(zstd_, &output, &pages, ZSTD_e_continue);
  DWCP_CHECK(!ZSTD_isError(status), "zstd accepts its settings");
  const bool fits =
      pages.pos == bytes && ZSTD_compressStream2(zstd_, &output, &bases, ZSTD_e_flush) == 0;
  // The peer will not get what zstd has just seen, so later chunks must not refer to it.
  next_.starts_afresh = !fits;
  if (fits) {
    next_.number++;
    return output.pos;
  }
  for (size_t i = 0; i < bases_.size(); i++) {
    ToggleRelativePointers(records + whole_pages_[i], bases_[i]);
  }
  return 0;
}

void ChainDecoder::StartStream() {
  if (zstd_ == nullptr) {
    const size_t bytes = ZSTD_estimateDStreamSize(size_t{1} << kChainWindowLog);
    zstd_ = ZSTD_initStaticDStream(Allocate(&memory_, bytes), bytes);
    DWCP_CHECK(zstd_ != nullptr, "zstd fits the memory that it asked for");
    ZSTD_DCtx_setParameter(zstd_, ZSTD_d_windowLogMax, kChainWindowLog);
  }
  ZSTD_DCtx_reset(zstd_, ZSTD_reset_session_only);
}

bool ChainDecoder::Decompress(const FrameHeader& header, const MapEntry* map,
                              const uint8_t* payload, std::vector<uint8_t>* out) {
  const std::optional<ChainPlace> place = ChainPlace::Read(payload, header.encoded_bytes);
  if (place && place->starts_afresh) StartStream();
  if (!place || zstd_ == nullptr) return false;
  size_t bytes = header.raw_bytes;
  for (uint32_t i = 0; i < header.map_entries; i++) {
    if (map[i].kind() == EntryKind::kWhole) bytes += map[i].count() * sizeof(PointerBase);
  }
  // The spare byte reveals a payload that holds too much.
  if (out->size() <= bytes) out->resize(bytes + 1);
  ZSTD_outBuffer output{out->data(), bytes + 1, 0};
  ZSTD_inBuffer input{payload, header.encoded_bytes, sizeof *place};
  if (ZSTD_isError(ZSTD_decompressStream(zstd_, &output, &input))) return false;
  if (input.pos != input.size || output.pos != bytes) return false;
  if (!CheckRecords(map, header.map_entries, out->data(), header.raw_bytes, &whole_pages_)) {
    return false;
  }
  for (size_t i = 0; i < whole_pages_.size(); i++) {
    PointerBase base;
    std::memcpy(&base, out->data() + header.raw_bytes + i * sizeof base, sizeof base);
    ToggleRelativePointers(out->data() + whole_pages_[i], base);
  }
  return true;
}

}  // namespace dwcp
