// Fault test for qemu::Source and qemu::Target. This program plays the source QEMU, the destination
// QEMU, the engine and the link. It truncates and corrupts bytes, closes connections at
// random, and calls the relays' methods meanwhile. Nothing may crash, and a failed relay must not
// busy-loop. Built with sanitizers by scripts/sanitize.mjs.
//
// Usage: qemu_relay_faults SECONDS [SEED]
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <cstring>
#include <random>
#include <system_error>

#include "core/check.h"
#include "engine/local_socket.h"
#include "fuzz/fake_qemu.h"
#include "fuzz/qemu_relay_drains.h"
#include "qemu/source.h"
#include "qemu/stream_format.h"
#include "qemu/target.h"

namespace {

using dwcp::kPageBytes;
using dwcp::PageQueue;
using dwcp::PageSet;
using dwcp::Region;
using dwcp::qemu::ByteOutput;
using dwcp::qemu::Source;
using dwcp::qemu::Target;
using namespace dwcp::qemu;
using Random = std::mt19937_64;

constexpr uint64_t kPages = 512;
constexpr int kSteps = 200;
constexpr size_t kPiece = 64 * 1024;

// `rounds` sections of data and zero pages, then device state.
std::vector<uint8_t> Stream(Random* random, int rounds) {
  StreamBuilder stream(kPages);
  for (int round = 1; round <= rounds; round++) {
    stream.BeginSection(round == rounds ? kTypeSectionEnd : kTypeSectionPart);
    for (uint8_t i = 1; i <= 40; i++) {
      const bool is_zero = (*random)() % 3 == 0;
      stream.Page((*random)() % kPages, is_zero ? 0 : i);
    }
    stream.EndSection();
  }
  stream.out.bytes.insert(stream.out.bytes.end(), 3000, 0xdd);
  return stream.out.bytes;
}

double CpuSeconds() {
  timespec used;
  clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &used);
  return static_cast<double>(used.tv_sec) + static_cast<double>(used.tv_nsec) / 1e9;
}

// Whether CPU use drops, which it never does in a busy loop. It may take seconds: a target searches
// that long for a RAM block whose name or size was corrupted. One quiet interval proves little,
// because a loaded machine can keep a spinning thread waiting.
bool BecomesIdle() {
  constexpr int kQuietIntervals = 3;
  int quiet = 0;
  for (int interval = 0; interval < 400 && quiet < kQuietIntervals; interval++) {
    const double before = CpuSeconds();
    usleep(100000);
    quiet = CpuSeconds() - before <= 0.02 ? quiet + 1 : 0;
  }
  return quiet == kQuietIntervals;
}

// The part of a destination QEMU that BlockFinder needs: it loads the last page record that it got.
void LoadMarker(const std::vector<uint8_t>& loaded, const Region& ram) {
  ByteOutput head;
  head.Be64(kFlagPage);
  head.Str8("pc.ram");
  const auto at = std::find_end(loaded.begin(), loaded.end(), head.bytes.begin(), head.bytes.end());
  if (static_cast<size_t>(loaded.end() - at) < head.bytes.size() + kPageBytes) return;
  std::copy_n(at + static_cast<ptrdiff_t>(head.bytes.size()), kPageBytes, ram.data());
}

// The engine's part: takes a batch, and writes its pages if the destination is ready. Returns the
// number of batches taken.
size_t Carry(PageQueue* queue, ProcessRam* ram) {
  const std::optional<PageSet> batch = queue->Take(1);
  if (!batch) return 0;
  for (uint64_t page = batch->Next(0); page < batch->page_count(); page = batch->Next(page + 1)) {
    uint8_t copy[kPageBytes];
    std::memcpy(copy, queue->page(page), kPageBytes);
    if (ram != nullptr && copy[0] == 0) ram->Clear(page, 1);
    if (ram != nullptr && copy[0] != 0) ram->Write(page, 1, copy);
  }
  return 1;
}

struct Tally {
  uint64_t rounds = 0, failed = 0, loaded = 0, passed = 0, rests = 0, replaced = 0;
};

void Round(const std::string& directory, uint64_t seed, Tally* tally) {
  Random random(seed);
  const auto one_in = [&random](uint64_t n) { return random() % n == 0; };
  const std::string control_path = directory + "/control", out_path = directory + "/out";
  const std::string in_path = directory + "/in", carried_path = directory + "/carried";
  const int control_listener = dwcp::ListenLocal(control_path);
  const int qemu_listener = dwcp::ListenLocal(in_path);
  const auto ram = Region::Create("ram", kPages * kPageBytes);
  std::vector<uint8_t> stream = Stream(&random, 1 + static_cast<int>(random() % 4));
  if (one_in(3)) stream[random() % stream.size()] ^= 1 << random() % 8;
  if (one_in(8)) stream[random() % 16] ^= 1;
  if (one_in(6)) stream.resize(random() % stream.size());
  size_t written = 0;
  size_t unacknowledged = 0;
  bool finished = false, failed = false;
  std::vector<uint8_t> in_flight, loaded;
  std::optional<BlockChoice> choice;
  if (!one_in(6)) choice = BlockChoice{kPageBytes, {}};
  // The rescan finds zeros, so each data page of the stream has changed. Or it cannot read them.
  const std::vector<uint8_t> source_ram(kPages * kPageBytes);
  RescannedBlocks rescanned{getpid(), {}};
  if (one_in(3))
    rescanned.addresses["pc.ram"] = one_in(8) ? 0 : reinterpret_cast<uint64_t>(source_ram.data());
  {
    Source source([] {}, out_path, control_path, choice, rescanned);
    Target target([] {}, {carried_path, in_path, getpid(), kPages, dwcp::PageDigester::Random()});
    End control, waiting, writing{dwcp::ConnectLocal(out_path)};
    End carried{dwcp::ConnectLocal(carried_path)};
    for (int step = 0; step < kSteps; step++) {
      control.Accept(control_listener);
      waiting.Accept(qemu_listener);
      const size_t piece = 1 + random() % kPiece;
      written += writing.Write(stream.data() + written, std::min(piece, stream.size() - written));
      if (written == stream.size() && writing.fd >= 0) shutdown(writing.fd, SHUT_WR);
      const std::vector<uint8_t> more = control.Read(piece);
      in_flight.insert(in_flight.end(), more.begin(), more.end());
      if (!in_flight.empty() && one_in(200)) in_flight[random() % in_flight.size()] ^= 0x40;
      const size_t sent = carried.Write(in_flight.data(), in_flight.size());
      in_flight.erase(in_flight.begin(), in_flight.begin() + static_cast<ptrdiff_t>(sent));
      const std::shared_ptr<ProcessRam> found = target.state().ram;
      const std::vector<uint8_t> given = waiting.Read(one_in(2) ? piece : 0);
      loaded.insert(loaded.end(), given.begin(), given.end());
      if (found == nullptr && !given.empty()) LoadMarker(loaded, *ram);
      if (one_in(8)) waiting.Write(stream.data(), piece % 100);
      if (one_in(8)) control.Write(stream.data(), piece % 100);
      if (one_in(200)) source.ReadToEnd();
      if (one_in(4)) source.Drain();
      if (const std::shared_ptr<PageQueue> queue = source.pages()) {
        if (one_in(2)) unacknowledged += Carry(queue.get(), found.get());
        const size_t acknowledged = random() % (unacknowledged + 1);
        queue->Acknowledge(acknowledged);
        unacknowledged -= acknowledged;
      }
      for (const RelayEvent& event : source.TakeEvents()) {
        tally->passed += !strcmp(event.type, "passThrough");
        failed = failed || !strcmp(event.type, "failed");
      }
      for (const RelayEvent& event : target.TakeEvents()) {
        finished = finished || !strcmp(event.type, "ramEnded");
        failed = failed || !strcmp(event.type, "failed");
      }
      if (finished) target.Finish();
      if (one_in(step < 3 ? 8 : 400)) {
        waiting.Close();
        try {
          tally->replaced += target.Replace(in_path, getpid());
        } catch (const std::system_error&) {
          // Replace could not connect, because the fake QEMU's listen backlog is full. That is
          // harmless.
        }
      }
      if (one_in(900)) control.Close();
      if (one_in(900)) waiting.Close();
      if (one_in(900)) writing.Close();
      if (one_in(900)) carried.Close();
      usleep(random() % 200);
    }
    tally->failed += failed;
    tally->loaded += finished;
    if (one_in(16)) {
      usleep(20000);
      tally->rests++;
      if (!BecomesIdle()) {
        fprintf(stderr, "qemu_relay_faults: a relay is busy-looping (seed %llu)\n",
                static_cast<unsigned long long>(seed));
        abort();
      }
    }
    for (End* end : {&control, &waiting, &writing, &carried}) end->Close();
  }
  close(control_listener);
  close(qemu_listener);
  for (const std::string& path : {control_path, in_path}) unlink(path.c_str());
  tally->rounds++;
}

// QEMU's socket buffer is large only while the stream is fast. The kernel lets only root enlarge
// it.
void CheckSendBuffer(const std::string& path) {
  const int listener = dwcp::ListenLocal(path), qemu = dwcp::ConnectLocal(path);
  const int ours = accept(listener, nullptr, nullptr);
  dwcp::qemu::SendBuffer buffer;
  dwcp::qemu::SendBuffer::Clock::time_point now;
  const auto size_after_second_at = [&](size_t bytes_per_sec) {
    for (int ms = 0; ms < 1000; ms++)
      buffer.Read(ours, bytes_per_sec / 1000, now += std::chrono::milliseconds(1));
    int bytes = 0;
    socklen_t size = sizeof bytes;
    getsockopt(qemu, SOL_SOCKET, SO_SNDBUF, &bytes, &size);
    return bytes;
  };
  const int usual_bytes = size_after_second_at(0);
  DWCP_CHECK(size_after_second_at(100e6) == usual_bytes, "a slow stream keeps its buffer");
  const int fast_bytes = size_after_second_at(1e9);
  DWCP_CHECK(fast_bytes > usual_bytes || geteuid() != 0, "a fast stream gets a larger buffer");
  DWCP_CHECK(size_after_second_at(1e6) == usual_bytes, "the buffer shrinks again");
  close(qemu);
  char none;
  DWCP_CHECK(recv(ours, &none, 1, MSG_DONTWAIT) == 0, "no duplicate holds QEMU's end open");
  for (const int fd : {ours, listener}) close(fd);
  unlink(path.c_str());
}

}  // namespace

int main(int argc, char** argv) {
  signal(SIGPIPE, SIG_IGN);
  const int seconds = argc > 1 ? atoi(argv[1]) : 10;
  uint64_t seed = argc > 2 ? strtoull(argv[2], nullptr, 10) : std::random_device{}();
  char directory[] = "/tmp/dwcp-relay-XXXXXX";
  if (mkdtemp(directory) == nullptr) return 1;
  CheckSendBuffer(std::string(directory) + "/buffer");
  CheckPassTracker();
  CheckDrains(directory);
  Tally tally;
  const auto until = std::chrono::steady_clock::now() + std::chrono::seconds(seconds);
  while (std::chrono::steady_clock::now() < until) Round(directory, seed++, &tally);
  rmdir(directory);
  printf(
      "rounds=%llu failed=%llu loaded=%llu passed_through=%llu replaced=%llu rested=%llu "
      "last_seed=%llu\n",
      static_cast<unsigned long long>(tally.rounds), static_cast<unsigned long long>(tally.failed),
      static_cast<unsigned long long>(tally.loaded), static_cast<unsigned long long>(tally.passed),
      static_cast<unsigned long long>(tally.replaced), static_cast<unsigned long long>(tally.rests),
      static_cast<unsigned long long>(seed - 1));
}
