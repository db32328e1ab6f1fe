#include "codec/page_encoder.h"

#include <cstring>
#include <new>

#include "codec/entropy.h"
#include "codec/records.h"
#include "memory/region.h"

namespace dwcp {
namespace {

constexpr uint32_t kChainedDeltasMin = 16;

}  // namespace

void PageEncoder::Free::operator()(uint8_t* bytes) const {
  ::operator delete (bytes, std::align_val_t{kPageBytes});
}

void PageEncoder::Begin(MapEntry* map, uint32_t chunk_bytes, const EncodeContext& context) {
  map_ = map;
  context_ = context;
  chunk_bytes_ = chunk_bytes;
  result_ = EncodedPages{};
  if (capacity_ >= chunk_bytes) return;
  payload_.reset(static_cast<uint8_t*>(::operator new (chunk_bytes, std::align_val_t{kPageBytes})));
  capacity_ = chunk_bytes;
}

bool PageEncoder::full() const {
  return result_.raw_bytes + kPageBytes > chunk_bytes_ || result_.map_entries == kMapEntriesMax ||
         result_.pages() == kPagesPerChunkMax;
}

void PageEncoder::Name(uint64_t page, EntryKind kind) {
  if (result_.map_entries > 0) {
    MapEntry& last = map_[result_.map_entries - 1];
    if (last.kind() == kind && last.first_page + uint64_t{last.count()} == page) {
      last.count_and_zero++;
      return;
    }
  }
  map_[result_.map_entries++] = {static_cast<uint32_t>(page), 1 | static_cast<uint32_t>(kind)
                                                                      << 28};
}

void PageEncoder::Add(uint64_t page, const void* bytes) {
  if (IsZeroPage(bytes)) {
    if (context_.history != nullptr) context_.history->Forget(page);
    Name(page, EntryKind::kZero);
    result_.zero++;
    return;
  }
  const PageCrc crc = CopyPageWithCrc(payload_.get() + result_.raw_bytes, bytes);
  if (context_.crcs != nullptr) context_.crcs->push_back({static_cast<uint32_t>(page), crc});
  if (AddFromHistory(page, crc) || AddKnown(page, crc)) return;
  Name(page, EntryKind::kWhole);
  result_.whole++;
  result_.raw_bytes += kPageBytes;
}

bool PageEncoder::AddFromHistory(uint64_t page, PageCrc crc) {
  PageHistory* history = context_.history;
  if (history == nullptr) return false;
  uint8_t* record = payload_.get() + result_.raw_bytes;
  const PageDigest digest = history->digester().Digest(record);
  if (context_.whole) history->Forget(page);
  std::optional<uint32_t> original =
      history->duplicates().RecordAndFind(page, digest, crc, context_.seq, context_.acked_seq);
  const std::optional<ChangedCells> changed =
      history->Advance(page, context_.seq, context_.acked_seq, record);
  if (context_.whole) return false;
  // An unchanged page is not left out: it may be sent again because the peer's memory differs.
  if (changed && changed->empty()) original = static_cast<uint32_t>(page);
  if (original) {
    WriteCopy(record, {*original, digest});
    Name(page, EntryKind::kCopy);
    result_.copied++;
    result_.raw_bytes += kCopyBytes;
    return true;
  }
  if (!changed || changed->bytes() > kDeltaBytesMax) return false;
  uint8_t delta[kDeltaHeaderBytes + kDeltaBytesMax];
  const size_t bytes = WriteDelta(delta, record, digest, *changed);
  std::memcpy(record, delta, bytes);
  Name(page, EntryKind::kDelta);
  result_.delta++;
  result_.raw_bytes += static_cast<uint32_t>(bytes);
  return true;
}

bool PageEncoder::AddKnown(uint64_t page, PageCrc crc) {
  if (context_.filter == nullptr || context_.whole) return false;
  uint8_t* record = payload_.get() + result_.raw_bytes;
  ContentHash hash;
  if (!context_.filter->Holds(record, crc, &hash)) return false;
  std::memcpy(record, hash.data(), hash.size());
  Name(page, EntryKind::kKnown);
  result_.known++;
  result_.raw_bytes += kKnownBytes;
  return true;
}

EncodedPages PageEncoder::Finish(CodecChoice choice, ChainEncoder* chain, uint8_t* out) {
  uint8_t* records = payload_.get();
  const size_t bytes = result_.raw_bytes;
  size_t compressed = 0;
  if (choice.codec != Codec::kNone && bytes >= kCodecBytesMin) {
    result_.random = LooksRandom(records, bytes);
    if (!result_.random) compressed = Compress(choice, chain, out);
  }
  if (compressed == 0) std::memcpy(out, records, bytes);
  result_.codec = compressed == 0 ? Codec::kNone : result_.codec;
  result_.encoded_bytes = static_cast<uint32_t>(compressed == 0 ? bytes : compressed);
  return result_;
}

size_t PageEncoder::Compress(CodecChoice choice, ChainEncoder* chain, uint8_t* out) {
  const size_t bytes = result_.raw_bytes;
  // A chunk that does not shrink costs a chain its past. That is likely if it holds only hashes.
  if (choice.codec == Codec::kChain && result_.whole == 0 && result_.delta < kChainedDeltasMin) {
    choice = kUnchained;
  }
  result_.codec = choice.codec;
  return choice.codec == Codec::kChain
             ? chain->Compress(map_, result_.map_entries, payload_.get(), bytes, out)
             : compressor_.Compress(choice, payload_.get(), bytes, out, WorthwhileBytesMax(bytes));
}

}  // namespace dwcp
