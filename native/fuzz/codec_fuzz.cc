// libFuzzer target for both decoders. With any chunk, decoding stays in bounds, and records that
// pass the checks can be applied safely. See scripts/sanitize.mjs.
#include <algorithm>
#include <cstdlib>
#include <cstring>
#include <vector>

#include "codec/byte_codec.h"
#include "codec/page_decoder.h"
#include "memory/region.h"

namespace {

constexpr uint64_t kPages = 1000;
constexpr uint32_t kRawBytesMax = 1 << 20;

void Require(bool holds) {
  if (!holds) abort();
}

// Applies every record to one scratch page, as a receiver would.
void Walk(const std::vector<dwcp::MapEntry>& map, const uint8_t* records, uint32_t raw_bytes) {
  static uint8_t page[dwcp::kPageBytes];
  const uint8_t* at = records;
  for (const dwcp::MapEntry& entry : map) {
    for (uint32_t i = 0; i < entry.count(); i++) {
      switch (entry.kind()) {
        case dwcp::EntryKind::kWhole:
          std::memcpy(page, at, sizeof page);
          at += sizeof page;
          break;
        case dwcp::EntryKind::kKnown:
          std::memcpy(page, at, dwcp::kKnownBytes);
          at += dwcp::kKnownBytes;
          break;
        case dwcp::EntryKind::kDelta: {
          const auto delta = dwcp::DeltaRecord::Read(at, records + raw_bytes - at);
          Require(delta.has_value());
          delta->ApplyTo(page);
          at += delta->bytes();
          break;
        }
        case dwcp::EntryKind::kCopy:
          page[dwcp::ReadCopy(at).page % sizeof page] ^= 1;
          at += dwcp::kCopyBytes;
          break;
        case dwcp::EntryKind::kZero:
          break;
      }
    }
  }
  Require(at == records + raw_bytes);
}

// Decodes the payload as a byte stream's chunk, and then sends the result through both directions.
void CheckByteCodec(dwcp::FrameHeader header, std::vector<uint8_t> payload) {
  static dwcp::ByteCodec codec;
  payload.resize(std::max(header.raw_bytes, header.encoded_bytes));
  if (payload.empty() || !codec.Decompress(header, payload.data())) return;
  const std::vector<uint8_t> original = payload;
  header.encoded_bytes = codec.Compress(header.codec(), payload.data(), header.raw_bytes);
  if (header.encoded_bytes < header.raw_bytes) Require(codec.Decompress(header, payload.data()));
  Require(payload == original);
}

}  // namespace

// The input is: mode, map entry count, raw size, map, payload. A fuzzer cannot guess valid
// compressed data, so some modes compress the payload first, to reach the record parser.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t bytes) {
  static dwcp::PageDecoder decoder;
  static dwcp::Compressor compressor;
  if (bytes < 6) return 0;
  const uint8_t mode = data[0];
  uint32_t raw_bytes;
  std::memcpy(&raw_bytes, data + 2, sizeof raw_bytes);
  std::vector<dwcp::MapEntry> map(1 + data[1] % 32);
  data += 6;
  bytes -= 6;
  if (bytes < map.size() * sizeof map[0]) return 0;
  std::memcpy(map.data(), data, map.size() * sizeof map[0]);
  data += map.size() * sizeof map[0];
  bytes -= map.size() * sizeof map[0];
  std::vector<uint8_t> payload(data, data + bytes);
  dwcp::FrameHeader header{};
  header.type = dwcp::FrameType::kChunkPages;
  header.map_entries = static_cast<uint32_t>(map.size());
  header.flags = static_cast<uint32_t>(mode % 3) << dwcp::kCodecShift;
  header.raw_bytes = raw_bytes % kRawBytesMax;
  if (mode / 4 % 2 == 1) {
    const dwcp::CodecChoice choice{mode % 3 == 1 ? dwcp::Codec::kLz4 : dwcp::Codec::kZstd, 1};
    header.raw_bytes = static_cast<uint32_t>(bytes);
    std::vector<uint8_t> out(bytes + 1024);
    if (mode % 3 != 0) {
      out.resize(compressor.Compress(choice, payload.data(), bytes, out.data(), out.size()));
      payload = out;
    }
    // Random maps are rarely valid, so some modes force short ascending runs.
    for (size_t i = 0; i < map.size() && mode / 8 % 2 == 1; i++) {
      map[i].first_page = static_cast<uint32_t>(i * 4);
      map[i].count_and_zero = (map[i].count_and_zero & 0xf0000000u) | (1 + i % 3);
    }
  }
  header.encoded_bytes = static_cast<uint32_t>(payload.size());
  if (header.codec() == dwcp::Codec::kNone) header.raw_bytes = header.encoded_bytes;
  if (mode >= 128) CheckByteCodec(header, payload);
  if (dwcp::CheckMap(header, map.data(), kPages) != dwcp::FrameError::kNone) return 0;
  const uint8_t* records = decoder.Decode(header, map.data(), payload.data());
  if (records != nullptr) Walk(map, records, header.raw_bytes);
  return 0;
}
