#include "codec/page_encoder.h"

#include <cstring>
#include <new>

#include "codec/entropy.h"
#include "codec/records.h"
#include "codec/thread_time.h"
#include "memory/region.h"

namespace dwcp {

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
  rival_.reset();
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
  if (!changed || changed->bytes() > kDeltaBytesMax || !context_.peer_reads_deltas) return false;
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

EncodedPages PageEncoder::Finish(const CodecTrial& trial, uint8_t* out) {
  const size_t bytes = result_.raw_bytes;
  if (trial.choice.codec != Codec::kNone && bytes >= kCodecBytesMin) {
    result_.random = LooksRandom(payload_.get(), bytes);
    if (!result_.random) Encode(trial, out);
  }
  if (result_.codec == Codec::kNone) {
    std::memcpy(out, payload_.get(), bytes);
    result_.encoded_bytes = result_.raw_bytes;
  }
  return result_;
}

void PageEncoder::Encode(const CodecTrial& trial, uint8_t* out) {
  const uint64_t start_us = ThreadUs();
  result_.encoded_bytes = Compress(trial.choice, out);
  if (result_.encoded_bytes < result_.raw_bytes) result_.codec = trial.choice.codec;
  const uint64_t encoded_us = ThreadUs();
  result_.codec_us = encoded_us - start_us;
  if (trial.rival.codec == Codec::kNone) return;
  if (rival_ == nullptr) rival_ = std::make_unique<uint8_t[]>(capacity_);
  result_.rival_bytes = Compress(trial.rival, rival_.get());
  result_.rival_us = ThreadUs() - encoded_us;
}

uint32_t PageEncoder::Compress(CodecChoice choice, uint8_t* out) {
  const size_t bytes = result_.raw_bytes;
  const size_t encoded =
      compressor_.Compress(choice, payload_.get(), bytes, out, WorthwhileBytesMax(bytes));
  return encoded == 0 ? result_.raw_bytes : static_cast<uint32_t>(encoded);
}

}  // namespace dwcp
