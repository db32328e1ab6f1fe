// Property test: random pages and edits must survive encoding and decoding, under every codec, and
// with deltas, cached pages and corrupted delta bases. Usage: `codec_property SECONDS [SEED]`
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <random>
#include <set>
#include <vector>

#include "codec/chain_pool.h"
#include "codec/delta.h"
#include "codec/page_decoder.h"
#include "codec/page_encoder.h"
#include "fuzz/memory_content.h"
#include "memory/region.h"

namespace {

using dwcp::kPageBytes;
using Random = std::mt19937_64;
constexpr uint64_t kPages = 300;

[[noreturn]] void Die(const char* what, uint64_t seed) {
  fprintf(stderr, "codec_property: %s (seed %llu)\n", what, static_cast<unsigned long long>(seed));
  abort();
}

struct Tally {
  uint64_t rounds = 0, chunks = 0, deltas = 0, known = 0, compressed = 0, missing = 0, copied = 0;
  uint64_t chained = 0;
};

class Round {
 public:
  explicit Round(uint64_t seed, Tally& tally)
      : seed_(seed),
        random_(seed),
        tally_(tally),
        from_(dwcp::Region::Scratch(kPages * kPageBytes)),
        to_(kPages * kPageBytes, 0x77) {
    history_ = std::make_unique<dwcp::PageHistory>(kPages, random_() % 4 * 128, digester_);
  }

  void Run() {
    for (uint64_t page = 0; page < kPages; page++) Rewrite(page);
    for (int batch = 0; batch < 4; batch++) {
      for (uint64_t i = random_() % 40; i > 0; i--) {
        content_.Learn(From(random_() % kPages), random_() % 4 != 0);
      }
      damaged_.clear();
      if (random_() % 2 == 0) damaged_.insert(random_() % kPages);
      for (const uint64_t page : damaged_) To(page)[random_() % kPageBytes] ^= 1;
      std::vector<uint32_t> all(kPages);
      for (uint32_t page = 0; page < kPages; page++) all[page] = page;
      std::vector<uint32_t> missing = Carry(all, false);
      tally_.missing += missing.size();
      if (!Carry(missing, true).empty()) Die("a whole page was refused", seed_);
      if (std::memcmp(from_->data(), to_.data(), to_.size()) != 0) Die("memory differs", seed_);
      for (uint64_t page = 0; page < kPages; page++) Edit(page);
    }
    tally_.rounds++;
  }

 private:
  const uint8_t* From(uint64_t page) { return from_->page(page); }
  uint8_t* To(uint64_t page) { return to_.data() + page * kPageBytes; }

  void Rewrite(uint64_t page) {
    uint64_t words[512];
    const uint64_t kind = random_() % 6;
    if (kind == 0) std::memcpy(words, From(random_() % kPages), kPageBytes);
    if (kind == 1) std::memset(words, 0, kPageBytes);
    for (size_t i = 0; kind > 1 && i < 512; i++) {
      words[i] = kind == 2 ? random_() : kind == 3 ? i * page : random_() % 50;
    }
    if (kind == 5) PointNearby(words, random_() % 2 == 0);
    std::memcpy(from_->page(page), words, kPageBytes);
  }
  // Among random words, these pages sometimes do not shrink, and a chain must then give them back.
  void PointNearby(uint64_t* words, bool is_among_random) {
    const uint64_t address = random_() * kPageBytes;
    for (size_t i = 0; i < 512; i++) {
      if (is_among_random) words[i] = random_();
      if (i % (is_among_random ? 32 : 2) == 0) words[i] = address + 8 * i + 24;
    }
  }
  void Edit(uint64_t page) {
    const uint64_t kind = random_() % 8;
    if (kind == 0) Rewrite(page);
    if (kind < 3) return;
    // Change a random number of bytes: usually a few, and sometimes too many to encode as a delta.
    for (uint64_t i = random_() % (kind == 3 ? 700 : 30); i > 0; i--) {
      const auto byte = static_cast<uint8_t>(random_());
      from_->page(page)[random_() % kPageBytes] = byte;
    }
  }

  std::vector<uint32_t> Carry(const std::vector<uint32_t>& pages, bool whole) {
    std::vector<uint32_t> missing;
    const uint32_t chunk_bytes = static_cast<uint32_t>(kPageBytes << random_() % 8);
    for (size_t next = 0; next < pages.size();) {
      std::vector<dwcp::MapEntry> map(dwcp::kMapEntriesMax);
      std::vector<uint8_t> out(chunk_bytes);
      seq_++;
      // Usually, all earlier chunks count as acknowledged.
      const uint64_t acked = random_() % 16 == 0 ? 0 : seq_ - 1;
      encoder_.Begin(map.data(), chunk_bytes, {history_.get(), &content_, seq_, acked, whole});
      while (next < pages.size() && !encoder_.full()) {
        encoder_.Add(pages[next], From(pages[next]));
        next++;
      }
      dwcp::CodecChoice choice = Draw();
      dwcp::ChainEncoder* chain = chains_.Lend(&choice);
      const dwcp::EncodedPages built = encoder_.Finish(choice, chain, out.data());
      chains_.Return(chain);
      // Time passes rarely, and then by so much that idle chains close.
      for (int i = 0; i < 2 && seq_ % 97 == 0; i++) chains_.Tick((2 * seq_ + i) * 10'000'000);
      dwcp::FrameHeader header{};
      header.type = dwcp::FrameType::kChunkPages;
      header.flags = static_cast<uint32_t>(built.codec) << dwcp::kCodecShift;
      header.map_entries = built.map_entries;
      header.raw_bytes = built.raw_bytes;
      header.encoded_bytes = built.encoded_bytes;
      if (dwcp::CheckMap(header, map.data(), kPages) != dwcp::FrameError::kNone) {
        Die("the map is refused", seed_);
      }
      out.resize(built.encoded_bytes);
      const auto place = dwcp::ChainPlace::Read(out.data(), out.size());
      const uint8_t* records = decoder_.Decode(header, map.data(), out.data(),
                                               place ? &chain_decoders_[place->chain] : nullptr);
      if (records == nullptr) Die("a chunk does not decode", seed_);
      map.resize(built.map_entries);
      WriteRecords(map, records, &missing);
      tally_.chunks++;
      tally_.chained += built.codec == dwcp::Codec::kChain;
      tally_.deltas += built.delta;
      tally_.known += built.known;
      tally_.copied += built.copied;
      if (built.codec != dwcp::Codec::kNone) tally_.compressed += built.whole;
    }
    for (const uint32_t page : missing) history_->Forget(page);
    return missing;
  }
  dwcp::CodecChoice Draw() {
    const uint64_t kind = random_() % 6;
    if (kind == 0) return {};
    if (kind > 3) return {dwcp::Codec::kChain, static_cast<int>(kind - 3)};
    if (kind == 1) return {dwcp::Codec::kLz4, 1};
    return {dwcp::Codec::kZstd, static_cast<int>(1 + random_() % 5)};
  }
  void WriteRecords(const std::vector<dwcp::MapEntry>& map, const uint8_t* at,
                    std::vector<uint32_t>* missing) {
    for (const dwcp::MapEntry& entry : map) {
      for (uint32_t i = 0; i < entry.count(); i++) {
        const uint32_t page = entry.first_page + i;
        if (entry.kind() == dwcp::EntryKind::kZero) {
          std::memset(To(page), 0, kPageBytes);
        } else if (entry.kind() == dwcp::EntryKind::kWhole) {
          std::memcpy(To(page), at, kPageBytes);
          at += kPageBytes;
        } else if (entry.kind() == dwcp::EntryKind::kKnown) {
          dwcp::ContentHash hash;
          std::memcpy(hash.data(), at, hash.size());
          at += hash.size();
          if (!content_.Read(hash, To(page))) missing->push_back(page);
        } else if (entry.kind() == dwcp::EntryKind::kCopy) {
          const dwcp::CopyRecord copy = dwcp::ReadCopy(at);
          at += dwcp::kCopyBytes;
          if (digester_.Digest(To(copy.page)) == copy.digest) {
            std::memcpy(To(page), To(copy.page), kPageBytes);
          } else {
            missing->push_back(page);
          }
        } else {
          const auto delta = dwcp::DeltaRecord::Read(at, kPageBytes);
          at += delta->bytes();
          const dwcp::PageDigest digest = delta->ApplyTo(To(page));
          if (digester_.Digest(To(page)) == digest) continue;
          if (damaged_.count(page) == 0) Die("a delta gives another page", seed_);
          missing->push_back(page);
        }
      }
    }
  }

  uint64_t seed_;
  Random random_;
  Tally& tally_;
  std::shared_ptr<dwcp::Region> from_;
  std::vector<uint8_t> to_;
  std::set<uint64_t> damaged_;  // at the receiver, before this batch
  const dwcp::PageDigester digester_ = dwcp::PageDigester::Random();
  std::unique_ptr<dwcp::PageHistory> history_;
  dwcp::MemoryContent content_;
  dwcp::PageEncoder encoder_;
  dwcp::PageDecoder decoder_;
  dwcp::ChainPool chains_;
  dwcp::ChainDecoder chain_decoders_[dwcp::kChainsMax];
  uint64_t seq_ = 0;
};

void KernelsAgree(Random& random, uint64_t seed) {
  static const dwcp::PageDigester digester = dwcp::PageDigester::Random();
  uint8_t page[kPageBytes];
  for (uint8_t& byte : page) byte = static_cast<uint8_t>(random());
  const dwcp::GridHashes fast = digester.HashGrid(page), slow = digester.HashGridScalar(page);
  if (!dwcp::ChangedCells::Between(fast, slow).empty())
    Die("the SIMD and scalar versions disagree", seed);
}

}  // namespace

int main(int count, char** arguments) {
  const double seconds = count > 1 ? atof(arguments[1]) : 10;
  uint64_t seed = count > 2 ? strtoull(arguments[2], nullptr, 10) : std::random_device{}();
  fprintf(stderr, "codec_property: first seed %llu\n", static_cast<unsigned long long>(seed));
  using Clock = std::chrono::steady_clock;
  const auto end = Clock::now() + std::chrono::duration<double>(seconds);
  Tally tally;
  while (Clock::now() < end) {
    Random random(seed);
    for (int i = 0; i < 20; i++) KernelsAgree(random, seed);
    Round(seed++, tally).Run();
  }
  printf(
      "codec_property: rounds=%llu chunks=%llu deltas=%llu known=%llu compressed=%llu "
      "missing=%llu copied=%llu chained=%llu\n",
      static_cast<unsigned long long>(tally.rounds), static_cast<unsigned long long>(tally.chunks),
      static_cast<unsigned long long>(tally.deltas), static_cast<unsigned long long>(tally.known),
      static_cast<unsigned long long>(tally.compressed),
      static_cast<unsigned long long>(tally.missing), static_cast<unsigned long long>(tally.copied),
      static_cast<unsigned long long>(tally.chained));
  const bool has_refusable = tally.deltas > 0 && tally.known > 0 && tally.copied > 0;
  return has_refusable && tally.compressed > 0 && tally.chained > 0 && tally.missing > 0 ? 0 : 1;
}
