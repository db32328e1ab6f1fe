// libFuzzer target: two transcoders between an NBD client and a server that executes requests in
// any order. Without corruption, the server's disk equals the client's at every completed FLUSH,
// and no FLUSH hangs. With corrupted bytes, a transcoder may end the connection but must not crash.
#include <fuzzer/FuzzedDataProvider.h>

#include <cassert>

#include "fuzz/map_cache.h"
#include "relay/transcoder.h"

namespace {

using namespace dwcp;
using namespace dwcp::relay;
using Bytes = std::vector<uint8_t>;

constexpr uint32_t kSector = 512, kDiskSectors = 640;
constexpr uint32_t kWrite = 1, kFlush = 3, kWriteZeroes = 6, kForcedWrite = 0x10001;
constexpr int kTurnsMax = 2000;

class Scenario {
 public:
  explicit Scenario(FuzzedDataProvider* fuzz_data)
      : fuzz_data_(*fuzz_data), is_hostile_(fuzz_data->ConsumeBool()) {}

  void Play() {
    try {
      ShakeHands();
      while (fuzz_data_.remaining_bytes() > 0) Pick(7) == 0 ? Flush() : Write();
      Flush();
    } catch (const Broken&) {
      assert(is_hostile_ || write_failed_);
    }
  }

 private:
  struct Taken {
    uint32_t command, cookie, offset;
    Bytes data;
  };

  uint32_t Pick(uint32_t most) { return fuzz_data_.ConsumeIntegralInRange<uint32_t>(0, most); }
  bool Damages() { return is_hostile_ && Pick(63) == 1; }

  void WriteWords(Transcoder* to, std::initializer_list<uint32_t> words) {
    for (const uint32_t word : words) to->from_program.Put(Damages() ? Pick(~0u) : word);
  }

  void ForwardToPeer(Transcoder* from, Transcoder* to) {
    from->Step(now_us_ += 1000);
    if (from->to_peer.empty()) return;
    from->to_peer.MoveTo(&to->from_peer, from->to_peer.size() - Pick(from->to_peer.size()));
    if (from->to_peer.empty() || !Damages()) return;
    from->to_peer.Drop(1);
    to->from_peer.Put<uint8_t>(Pick(255));
  }

  void Await(ByteQueue* queue, size_t bytes) {
    for (int turn = 0; queue->size() < bytes; turn++) {
      Require(turn < kTurnsMax, "an answer never comes");
      ForwardToPeer(&near_, &far_);
      if (is_serving_) Serve();
      ForwardToPeer(&far_, &near_);
    }
    queue->Drop(bytes);
  }

  void ShakeHands() {
    WriteWords(&far_, {0x4e42444d, 0x41474943, 0x49484156, 0x454f5054});
    far_.from_program.Put<uint16_t>(3);
    Await(&near_.to_program, 18);
    WriteWords(&near_, {3, 0x49484156, 0x454f5054, 8, 0, 0x49484156, 0x454f5054, 7, 0});
    Await(&far_.to_program, 20);
    WriteWords(&far_, {0x3e889, 0x045565a9, 7, 3, 12, 0, 5, 0x0d, 0x3e889, 0x045565a9, 7, 1, 0});
    Await(&near_.to_program, 72);
    is_serving_ = true;
  }

  // Writes a range of which only a part has changed, as QEMU's disk mirror does.
  void Write() {
    const uint32_t command =
        fuzz_data_.PickValueInArray({kWrite, kWrite, kForcedWrite, kWriteZeroes});
    const uint32_t first = Pick(kDiskSectors), offset = first * kSector;
    const uint32_t bytes = Pick(kDiskSectors - first) * kSector;
    WriteWords(&near_, {0x25609513, command, 0, 1, 0, offset, bytes});
    if (command == kWriteZeroes) {
      std::memset(wanted_.data() + offset, 0, bytes);
    } else {
      std::memset(wanted_.data() + offset, Pick(3), Pick(bytes));
      near_.from_program.Append(wanted_.data() + offset, bytes);
    }
    Await(&near_.to_program, 16);
  }

  void Flush() {
    WriteWords(&near_, {0x25609513, kFlush, 0, 1, 0, 0, 0});
    Await(&near_.to_program, 16);
    assert(is_hostile_ || (!write_failed_ && durable_ == wanted_));
  }

  void Serve() {
    far_.to_program.MoveTo(&requests_, far_.to_program.size());
    while (TakeRequest()) continue;
    if (taken_.empty() || Pick(3) != 0) return;
    const auto request = taken_.end() - 1 - Pick(taken_.size() - 1);
    const bool fails = Pick(255) == 77;
    write_failed_ |= fails;
    std::copy(request->data.begin(), request->data.end(), disk_.begin() + request->offset);
    if (request->command == kFlush) durable_ = disk_;
    WriteWords(&far_, {0x67446698, fails ? 28u : 0u, 0, request->cookie});
    taken_.erase(request);
  }

  bool TakeRequest() {
    FieldReader in(requests_.data(), requests_.size());
    in.Be32();
    const uint32_t command = in.Be32(), cookie = in.Be64(), offset = in.Be64(), bytes = in.Be32();
    if (!in.complete()) return false;
    Require(uint64_t{offset} + bytes <= disk_.size(), "a request beyond the disk");
    const uint8_t* data = (command & 0xffff) == kWrite ? in.Take(bytes) : nullptr;
    if (!in.complete()) return false;
    taken_.push_back({command, cookie, offset, data ? Bytes(data, data + bytes) : Bytes(bytes)});
    requests_.Drop(in.used());
    return true;
  }

  FuzzedDataProvider& fuzz_data_;
  const bool is_hostile_;
  MapCache cache_;
  Transcoder near_{nullptr}, far_{&cache_};
  Bytes wanted_ = Bytes(kDiskSectors * kSector, 9), disk_ = wanted_, durable_ = wanted_;
  ByteQueue requests_;
  std::vector<Taken> taken_;
  uint64_t now_us_ = 0;
  bool is_serving_ = false, write_failed_ = false;
};

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  FuzzedDataProvider fuzz_data(data, size);
  Scenario(&fuzz_data).Play();
  return 0;
}
