// The part of PageReceiver for chunks of a chain. Any chunk may take any stream, so one that has
// overtaken its predecessor waits here, unacknowledged. The window bounds how many do.
#include <utility>

#include "engine/engine.h"
#include "engine/link.h"
#include "engine/transfer/transfer.h"

namespace dwcp {

void PageReceiver::TakeChained(const FrameHeader& header, Buffer* buffer, PageDecoder* decoder) {
  const auto fail = [this] {
    link_->counters().chunks_corrupt++;
    Fail("ERR_DWCP_PROTOCOL", "the peer sent pages that cannot be decompressed");
  };
  if (failed_) return;
  const std::optional<ChainPlace> place = ChainPlace::Read(buffer->payload, header.encoded_bytes);
  if (!place) return fail();
  Chain& chain = chains_[place->chain];
  // The buffer is far larger than the credit that this chunk uses, so it must not be kept.
  ChainedChunk arrived{header,
                       {buffer->map(), buffer->map() + header.map_entries},
                       {buffer->payload, buffer->payload + header.encoded_bytes}};
  if (!chain.waiting.emplace(place->number, std::move(arrived)).second) return fail();
  // The thread that decodes a chunk goes on with those that have waited for it.
  while (!failed_ && !chain.is_decoding && chain.waiting.count(chain.next_number) > 0) {
    const ChainedChunk chunk = std::move(chain.waiting.extract(chain.next_number++).mapped());
    const uint8_t* records;
    chain.is_decoding = true;
    {
      Engine::Unlocked unlocked(link_->engine());
      records =
          decoder->Decode(chunk.header, chunk.map.data(), chunk.payload.data(), &chain.decoder);
    }
    chain.is_decoding = false;
    if (records == nullptr) return fail();
    Write(chunk.header, chunk.map.data(), records, decoder);
  }
}

}  // namespace dwcp
