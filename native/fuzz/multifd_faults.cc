// Fault test for a qemu::Source with multifd channels. This program plays QEMU, which spreads its
// packets over the channels and writes to all sockets at random, and the engine. An intact
// migration must leave every page at its last version. A corrupted one may fail, but nothing may
// crash. Built with sanitizers by scripts/sanitize.mjs.
//
// Usage: multifd_faults SECONDS [SEED]
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include <algorithm>
#include <chrono>
#include <cstring>
#include <random>

#include "core/check.h"
#include "engine/local_socket.h"
#include "fuzz/fake_qemu.h"
#include "qemu/source.h"

namespace {

using dwcp::kPageBytes;
using namespace dwcp::qemu;
using Random = std::mt19937_64;
using Fills = std::vector<uint8_t>;  // every byte of a page has its fill

constexpr uint64_t kPages = 512;
constexpr uint8_t kUnsent = 0xff;
constexpr size_t kDeviceBytes = 3000;

// The bytes of each connection, the main stream's first.
class Migration {
 public:
  Migration(Random* random, size_t channel_count)
      : random_(random), main_(kPages, /*has_flush=*/true), channels_(channel_count) {
    for (ByteOutput& channel : channels_) {
      channel.Be32(kMultifdMagic);
      channel.Be32(kMultifdVersion);
      channel.bytes.resize(kMultifdHelloBytes);
      Packet(&channel, kMultifdSync, {}, {});
    }
    for (uint8_t round = 1, rounds = 1 + (*random)() % 4; round <= rounds; round++) {
      main_.BeginSection(round == rounds ? kTypeSectionEnd : kTypeSectionPart);
      Pass(round);
      main_.EndSection();
    }
    main_.out.bytes.insert(main_.out.bytes.end(), kDeviceBytes, 0xdd);
  }

  const Fills& memory() const { return memory_; }
  std::vector<std::vector<uint8_t>> Connections() const {
    std::vector<std::vector<uint8_t>> all{main_.out.bytes};
    for (const ByteOutput& channel : channels_) all.push_back(channel.bytes);
    return all;
  }

 private:
  void Pass(uint8_t fill) {
    for (uint64_t page = 0; page < kPages;) {
      std::vector<uint64_t> data, zeros;
      for (size_t left = 1 + (*random_)() % kMultifdPagesMax; left > 0 && page < kPages; left--) {
        memory_[page] = (*random_)() % 4 == 0 ? 0 : fill + 8 * (page % 16);
        (memory_[page] == 0 ? zeros : data).push_back(page);
        page += fill == 1 ? 1 : 1 + (*random_)() % 4;
      }
      std::shuffle(data.begin(), data.end(), *random_);
      Packet(&channels_[(*random_)() % channels_.size()], 0, data, zeros);
    }
    for (ByteOutput& channel : channels_) Packet(&channel, kMultifdSync, {}, {});
    main_.out.Be64(kFlagMultifdFlush);
  }

  void Packet(ByteOutput* out, uint32_t flags, const std::vector<uint64_t>& data,
              const std::vector<uint64_t>& zeros) {
    const size_t start = out->bytes.size();
    for (const uint32_t field : {kMultifdMagic, kMultifdVersion, flags, kMultifdPagesMax})
      out->Be32(field);
    out->Be32(data.size());
    out->Be32(data.size() * kPageBytes);
    out->Be64(0);
    out->Be32(zeros.size());
    out->Text(std::string(kMultifdUnusedBytes, 0));
    out->Text(std::string("pc.ram").append(kMultifdBlockNameBytes - 6, 0));
    for (const uint64_t page : data) out->Be64(page * kPageBytes);
    for (const uint64_t page : zeros) out->Be64(page * kPageBytes);
    out->bytes.resize(start + kMultifdPacketBytes);
    for (const uint64_t page : data) out->bytes.insert(out->bytes.end(), kPageBytes, memory_[page]);
  }

  Random* random_;
  StreamBuilder main_;
  std::vector<ByteOutput> channels_;
  Fills memory_ = Fills(kPages, kUnsent);
};

// The engine's part.
void Carry(dwcp::PageQueue* queue, Fills* arrived) {
  const std::optional<dwcp::PageSet> batch = queue->Take(1);
  if (!batch) return;
  for (uint64_t page = batch->Next(0); page < batch->page_count(); page = batch->Next(page + 1)) {
    const uint8_t* bytes = queue->page(page);
    if (page < kPages) (*arrived)[page] = bytes[0] == bytes[kPageBytes - 1] ? bytes[0] : kUnsent;
  }
  queue->Acknowledge(1);
}

// Most corruptions hit a header, because the rest is only content.
void Corrupt(Random* random, std::vector<uint8_t>* bytes) {
  const size_t headers = std::min(bytes->size(), kMultifdHelloBytes + 2 * kMultifdPacketBytes);
  const size_t at = (*random)() % ((*random)() % 4 == 0 ? bytes->size() : headers);
  if ((*random)() % 4 == 0) return bytes->resize(at);
  (*bytes)[at] ^= 1 << (*random)() % 8;
}

// Returns whether the device state came through.
bool Round(const std::string& directory, uint64_t seed) {
  Random random(seed);
  const std::string control_path = directory + "/control", out_path = directory + "/out";
  const int control_listener = dwcp::ListenLocal(control_path);
  const size_t channel_count = 1 + random() % 4;
  const Migration migration(&random, channel_count);
  std::vector<std::vector<uint8_t>> unwritten = migration.Connections();
  const bool is_intact = random() % 2 == 0;
  for (int count = is_intact ? 0 : 3; count > 0; count--) {
    std::vector<uint8_t>& bytes = unwritten[random() % unwritten.size()];
    if (!bytes.empty()) Corrupt(&random, &bytes);
  }
  Source source([] {}, out_path, control_path, BlockChoice{kPageBytes, {}}, {},
                {channel_count, getpid()});
  std::vector<End> ends;
  while (ends.size() < unwritten.size()) ends.push_back({dwcp::ConnectLocal(out_path)});
  End control;
  Fills arrived(kPages, kUnsent);
  size_t device_bytes = 0;
  for (int step = 0; step < (is_intact ? 1000000 : 300) && device_bytes < kDeviceBytes; step++) {
    const size_t which = random() % ends.size();
    std::vector<uint8_t>& bytes = unwritten[which];
    const size_t count = std::min<size_t>(bytes.size(), 1 + random() % (which ? 300000 : 100));
    bytes.erase(bytes.begin(), bytes.begin() + ends[which].Write(bytes.data(), count));
    control.Accept(control_listener);
    for (const uint8_t byte : control.Read(65536)) device_bytes += byte == 0xdd;
    if (random() % 16 == 0) source.Drain();
    source.channel_bytes();
    if (const auto queue = source.pages()) Carry(queue.get(), &arrived);
    for (const RelayEvent& event : source.TakeEvents())
      DWCP_CHECK(!is_intact || strcmp(event.type, "failed") != 0, "an intact migration is parsed");
    usleep(random() % 50);
  }
  const bool has_ended = device_bytes >= kDeviceBytes;
  DWCP_CHECK(!is_intact || has_ended, "an intact migration ends");
  DWCP_CHECK(!is_intact || arrived == migration.memory(), "every page has its last version");
  for (End& end : ends) end.Close();
  control.Close();
  close(control_listener);
  unlink(control_path.c_str());
  return has_ended;
}

}  // namespace

int main(int argc, char** argv) {
  signal(SIGPIPE, SIG_IGN);
  const int seconds = argc > 1 ? atoi(argv[1]) : 10;
  const uint64_t seed = argc > 2 ? strtoull(argv[2], nullptr, 10) : std::random_device{}();
  char directory[] = "/tmp/dwcp-multifd-XXXXXX";
  if (mkdtemp(directory) == nullptr) return 1;
  int rounds = 0, ended = 0;
  const auto until = std::chrono::steady_clock::now() + std::chrono::seconds(seconds);
  while (std::chrono::steady_clock::now() < until) ended += Round(directory, seed + rounds++);
  rmdir(directory);
  printf("rounds=%d ended=%d\n", rounds, ended);
}
