// libFuzzer target for the RDMA ring buffer's accounting, with arbitrary input from the peer. The
// reader accepts only in-order data inside its ring, and the writer never overestimates free space.
#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <cstring>

#include "rdma/ring_window.h"

using namespace dwcp;

namespace {

void Hold(bool holds) {
  if (!holds) std::abort();
}

template <typename T>
T Take(const uint8_t** data, size_t* size) {
  T value{};
  const size_t bytes = *size < sizeof value ? *size : sizeof value;
  std::memcpy(&value, *data, bytes);
  *data += bytes;
  *size -= bytes;
  return value;
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  RingGrant grant = Take<RingGrant>(&data, &size);
  if (!grant.IsSane()) {
    grant = RingGrant{};
    grant.ring_bytes = RingGrant::kRingBytesMin + (grant.ring_bytes & 0xfff);
    grant.address = 4096;
    grant.receives = RingGrant::kReceivesMin;
  }
  Hold(grant.IsSane());
  RingWriter writer;
  RingReader reader;
  writer.Open(grant);
  reader.Open(grant.ring_bytes, grant.receives);
  uint64_t held = 0;  // receives that were consumed and not posted again
  while (size > 0) {
    switch (Take<uint8_t>(&data, &size) % 6) {
      case 0: {  // an honest write
        const uint64_t writable_bytes = writer.WritableBytes();
        Hold(writer.offset() + writable_bytes <= grant.ring_bytes);
        Hold(writer.untaken() + writable_bytes <= grant.ring_bytes);
        if (writable_bytes == 0) break;
        const uint64_t bytes = 1 + Take<uint32_t>(&data, &size) % writable_bytes;
        const auto position = static_cast<uint32_t>(writer.written());
        writer.RecordWrite(bytes);
        Hold(reader.Arrived(bytes, position));
        held++;
        break;
      }
      case 1: {  // an arbitrary write notification
        const uint64_t before = reader.readable();
        const auto bytes = Take<uint32_t>(&data, &size);
        const auto position = Take<uint32_t>(&data, &size);
        RingReader reader_copy = reader;
        if (reader_copy.Arrived(bytes, position)) {
          Hold(bytes > 0 && reader_copy.readable() == before + bytes);
          Hold(reader_copy.readable() <= grant.ring_bytes);
        } else {
          Hold(reader_copy.readable() == before);
        }
        break;
      }
      case 2: {  // reads
        const uint64_t piece = reader.contiguous();
        Hold(reader.offset() + piece <= grant.ring_bytes);
        if (piece > 0) reader.RecordRead(1 + Take<uint32_t>(&data, &size) % piece);
        break;
      }
      case 3:  // the receives are posted again
        reader.Posted(held);
        held = 0;
        break;
      case 4: {  // an honest credit
        Hold(writer.ApplyCredit(reader.MakeCredit()));
        Hold(writer.untaken() <= grant.ring_bytes);
        break;
      }
      case 5: {  // an arbitrary credit
        const RingCredit credit = Take<RingCredit>(&data, &size);
        RingWriter reader_copy = writer;
        const uint64_t writable_bytes = writer.WritableBytes();
        if (!reader_copy.ApplyCredit(credit)) Hold(reader_copy.WritableBytes() == writable_bytes);
        Hold(reader_copy.untaken() <= grant.ring_bytes);
        Hold(reader_copy.offset() + reader_copy.WritableBytes() <= grant.ring_bytes);
        break;
      }
    }
  }
  // Once the reader has drained the ring and sent its credit, the writer must have space again.
  while (reader.contiguous() > 0) reader.RecordRead(reader.contiguous());
  reader.Posted(held);
  Hold(writer.ApplyCredit(reader.MakeCredit()));
  Hold(writer.untaken() == 0 && writer.WritableBytes() > 0);
  return 0;
}
