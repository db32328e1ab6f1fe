#include "codec/page_decoder.h"

namespace dwcp {

const uint8_t* PageDecoder::Decode(const FrameHeader& header, const MapEntry* map,
                                   const uint8_t* encoded, ChainDecoder* chain) {
  if (header.codec() == Codec::kChain) {
    return chain->Decompress(header, map, encoded, &payload_) ? payload_.data() : nullptr;
  }
  const uint8_t* records = encoded;
  if (header.codec() != Codec::kNone) {
    if (payload_.size() <= header.raw_bytes) payload_.resize(header.raw_bytes + 1);
    const bool whole = decompressor_.Decompress(header.codec(), encoded, header.encoded_bytes,
                                                payload_.data(), header.raw_bytes);
    if (!whole) return nullptr;
    records = payload_.data();
  }
  return CheckRecords(map, header.map_entries, records, header.raw_bytes) ? records : nullptr;
}

}  // namespace dwcp
