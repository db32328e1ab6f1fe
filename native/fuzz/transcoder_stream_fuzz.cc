// libFuzzer target: arbitrary bytes at both inputs of a transcoder. As a migration stream, they
// must arrive unchanged and in bounded time, however the page finder parses them. As a peer's
// frames, they may end the connection but must not crash. The first byte chooses the size of the
// pieces.
#include <cassert>

#include "fuzz/map_cache.h"
#include "relay/transcoder.h"

namespace {

using namespace dwcp::relay;

constexpr uint64_t kTurnUs = 1000, kWithinUs = 10'000'000;

void ForwardToPeer(Transcoder* from, Transcoder* to, uint64_t now_us) {
  from->Step(now_us);
  from->to_peer.MoveTo(&to->from_peer, from->to_peer.size());
}

void CarryStream(const uint8_t* data, size_t size, size_t piece_bytes, PageCache* cache) {
  Transcoder near(nullptr), far(cache);
  ByteQueue unsent, arrived;
  unsent.Append(data, size);
  for (uint64_t now_us = kTurnUs; !near.done() || !far.done(); now_us += kTurnUs) {
    assert(now_us < kWithinUs);
    unsent.MoveTo(&near.from_program,
                  std::min({piece_bytes, unsent.size(), near.program_capacity()}));
    if (unsent.empty()) near.ProgramEnded();
    ForwardToPeer(&near, &far, now_us);
    ForwardToPeer(&far, &near, now_us);
    far.to_program.MoveTo(&arrived, far.to_program.size());
    if (far.delivered_all()) far.ProgramEnded();
  }
  assert(std::equal(data, data + size, arrived.data(), arrived.data() + arrived.size()));
}

void TakeFrames(const uint8_t* data, size_t size, PageCache* cache) {
  Transcoder transcoder(cache);
  transcoder.from_peer.Append(data, size);
  try {
    transcoder.Step(kTurnUs);
  } catch (const Broken&) {
    // Ending the connection is the correct response to corrupt frames.
  }
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  if (size == 0) return 0;
  const size_t piece_bytes = 16 + data[0] * data[0];
  MapCache cache;
  // Send the input three times: in small pieces, and then twice in one piece. Only large pieces
  // make the transcoder query the page cache, and the last run finds the pages cached.
  for (const size_t each : {piece_bytes, size, size}) CarryStream(data + 1, size - 1, each, &cache);
  TakeFrames(data + 1, size - 1, &cache);
  return 0;
}
