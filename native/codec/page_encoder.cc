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
    if (context_.baselines != nullptr) context_.baselines->Forget(page);
    Name(page, EntryKind::kZero);
    result_.zero++;
    return;
  }
  uint8_t* copy = payload_.get() + result_.raw_bytes;
  const PageCrc crc = CopyPageWithCrc(copy, bytes);
  Baselines* baselines = context_.baselines;
  PageDigest digest = 0;
  std::optional<uint32_t> duplicate;
  if (baselines != nullptr) {
    if (context_.whole) baselines->Forget(page);
    digest = baselines->digester().Digest(copy);
    duplicate =
        baselines->duplicates().RecordAndFind(page, digest, crc, context_.seq, context_.acked_seq);
  }
  if (AddDelta(page, digest)) {
    Name(page, EntryKind::kDelta);
    result_.delta++;
  } else if (!context_.whole && duplicate) {
    WriteCopy(copy, {*duplicate, digest});
    result_.raw_bytes += kCopyBytes;
    Name(page, EntryKind::kCopy);
    result_.copied++;
  } else if (!context_.whole && AddKnown(crc)) {
    Name(page, EntryKind::kKnown);
    result_.known++;
  } else {
    Name(page, EntryKind::kWhole);
    result_.whole++;
    result_.raw_bytes += kPageBytes;
  }
}

bool PageEncoder::AddDelta(uint64_t page, PageDigest digest) {
  if (context_.baselines == nullptr) return false;
  uint8_t* record = payload_.get() + result_.raw_bytes;
  uint8_t runs[kDeltaBytesMax];
  PageDigest base;
  const int bytes = context_.baselines->Advance(page, context_.seq, context_.acked_seq, record,
                                                digest, runs, &base, context_.has_time);
  if (bytes < 0) return false;
  WriteDeltaHeader(record, base, digest, static_cast<uint16_t>(bytes));
  std::memcpy(record + kDeltaHeaderBytes, runs, static_cast<size_t>(bytes));
  result_.raw_bytes += kDeltaHeaderBytes + static_cast<uint32_t>(bytes);
  return true;
}

bool PageEncoder::AddKnown(PageCrc crc) {
  if (context_.filter == nullptr) return false;
  uint8_t* record = payload_.get() + result_.raw_bytes;
  ContentHash hash;
  if (!context_.filter->Holds(record, crc, &hash)) return false;
  std::memcpy(record, hash.data(), hash.size());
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
