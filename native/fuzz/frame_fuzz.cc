// libFuzzer target: every frame that ReadHeader and CheckMap accept is within all limits. See
// scripts/sanitize.mjs.
#include <cstdlib>
#include <cstring>
#include <vector>

#include "engine/frame.h"

namespace {

constexpr uint64_t kPages = 1000;

void Require(bool holds) {
  if (!holds) abort();
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t bytes) {
  if (bytes < dwcp::kHeaderBytes + 1) return 0;
  uint8_t header_bytes[dwcp::kHeaderBytes];
  std::memcpy(header_bytes, data + 1, sizeof header_bytes);
  // A fuzzer cannot guess checksums, so most inputs get a valid checksum to reach later checks.
  if (data[0] != 0) {
    std::memcpy(header_bytes, &dwcp::kFrameMagic, sizeof dwcp::kFrameMagic);
    header_bytes[4] = dwcp::kFrameVersion;
    dwcp::PatchCheck(header_bytes);
  }
  dwcp::FrameHeader header;
  if (dwcp::ReadHeader(header_bytes, &header) != dwcp::FrameError::kNone) return 0;
  Require(header.body_bytes <=
          dwcp::kMapBytesMax + dwcp::kChunkBytesMax + dwcp::kEncryptionOverheadBytes);
  // An accepted header must survive a round trip, so that nothing is read two ways.
  uint8_t again[dwcp::kHeaderBytes];
  dwcp::WriteHeader(again, header);
  dwcp::FrameHeader reread;
  Require(dwcp::ReadHeader(again, &reread) == dwcp::FrameError::kNone);
  Require(reread.seq == header.seq && reread.body_bytes == header.body_bytes);
  Require(reread.is_encrypted() == header.is_encrypted());
  if (!header.is_chunk()) {
    Require(header.body_bytes <= dwcp::kRefusedBytesMax + dwcp::kEncryptionOverheadBytes);
    return 0;
  }
  Require(header.seq > 0 && header.encoded_bytes <= dwcp::kChunkBytesMax);
  Require(header.map_entries <= dwcp::kMapEntriesMax);
  Require(header.plain_bytes() == header.map_entries * uint64_t{8} + header.encoded_bytes);
  if (header.type == dwcp::FrameType::kChunkBytes) {
    Require(header.encoded_bytes <= header.raw_bytes && header.raw_bytes <= dwcp::kChunkBytesMax);
    Require(header.credit_bytes() > header.raw_bytes);
  }
  const bool is_zero_copy = header.type == dwcp::FrameType::kChunkZeroCopy;
  if (header.type != dwcp::FrameType::kChunkPages && !is_zero_copy) return 0;
  std::vector<dwcp::MapEntry> map(header.map_entries);
  const size_t rest = bytes - sizeof header_bytes - 1;
  if (rest < map.size() * sizeof map[0]) return 0;
  std::memcpy(map.data(), data + 1 + sizeof header_bytes, map.size() * sizeof map[0]);
  if (dwcp::CheckMap(header, map.data(), kPages) != dwcp::FrameError::kNone) return 0;
  uint64_t next_page = 0;
  uint64_t payload_pages = 0;
  for (const dwcp::MapEntry& entry : map) {
    Require(entry.count() > 0 && entry.first_page >= next_page);
    next_page = entry.first_page + uint64_t{entry.count()};
    Require(next_page <= kPages);
    if (!entry.zero()) payload_pages += entry.count();
  }
  if (dwcp::IsPlain(header, map.data())) {
    // A zero-copy chunk carries only the digests of its pages, but counts against the flow-control
    // window as if it carried the pages.
    const uint64_t record_bytes = is_zero_copy ? dwcp::kZeroCopyRecordBytes : 4096;
    Require(payload_pages * record_bytes == header.encoded_bytes);
    const uint64_t copied_bytes = dwcp::kHeaderBytes + map.size() * 8 + payload_pages * 4096;
    Require(header.is_encrypted() || header.credit_bytes() == copied_bytes);
  }
  Require(header.encoded_bytes <= header.raw_bytes);
  return 0;
}
