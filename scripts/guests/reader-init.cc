// The /init of a guest that continuously reads its disk with O_DIRECT. This static program is the
// guest's whole user space.
//
// Devices write to guest memory by DMA, which is the hardest case for dirty tracking. Every word of
// a disk block encodes the block's number (see `stamp`). Readers keep their buffers for a while and
// check them before reuse, so a block that a migration lost is printed as `BAD block ...`.
// Meanwhile the first process counts on the serial port, as linux-init.cc does.
//
// Kernel command line: dwcp.kept=READS (buffers per reader), dwcp.tick-ms=MS (time between counts),
// and dwcp.ip=ADDRESS (echo UDP datagrams on port 7).
#include <sched.h>
#include <sys/mman.h>

#include <vector>

#include "guest.h"
#include "network.h"

namespace {

using dwcp::guest::bring_up;
using dwcp::guest::give_up;
using dwcp::guest::load_modules;
using dwcp::guest::now_ns;
using dwcp::guest::number_after;
using dwcp::guest::open_serial;
using dwcp::guest::say;
using dwcp::guest::text_of;
using dwcp::guest::word_after;

constexpr uint64_t kBlockBytes = 4096;
constexpr uint64_t kBlockWords = kBlockBytes / sizeof(uint64_t);
constexpr uint64_t kReadBlocks = 64;
constexpr uint64_t kReadBytes = kReadBlocks * kBlockBytes;
constexpr uint64_t kKeptReads = 96;
constexpr int kReaders = 3;
constexpr uint64_t kTickMs = 20;
constexpr uint16_t kEchoPort = 7;

uint64_t stamp(uint64_t block) { return (block + 1) * 0x9e3779b97f4a7c15; }

void check(const uint64_t* words, uint64_t first_block) {
  for (uint64_t block = 0; block < kReadBlocks; ++block) {
    const uint64_t wanted = stamp(first_block + block);
    for (uint64_t word = 0; word < kBlockWords; ++word) {
      if (words[block * kBlockWords + word] == wanted) continue;
      say("BAD block %llu\n", static_cast<unsigned long long>(first_block + block));
      break;
    }
  }
}

[[noreturn]] void read_forever(uint64_t reader, uint64_t kept_reads) {
  const int disk = open("/dev/vda", O_RDONLY | O_DIRECT);
  const auto size = static_cast<uint64_t>(lseek(disk, 0, SEEK_END));
  void* memory = mmap(nullptr, kept_reads * kReadBytes, PROT_READ | PROT_WRITE,
                      MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  if (disk < 0 || size < kReadBytes || memory == MAP_FAILED) give_up("no disk to read");
  std::vector<uint64_t> kept(kept_reads);
  for (uint64_t turn = 0;; ++turn) {
    const uint64_t slot = turn % kept_reads;
    auto* words = static_cast<uint64_t*>(memory) + slot * kReadBytes / sizeof(uint64_t);
    if (turn >= kept_reads) check(words, kept[slot]);
    const uint64_t piece = stamp(turn * kReaders + reader) % (size / kReadBytes);
    const auto at = static_cast<off_t>(piece * kReadBytes);
    if (pread(disk, words, kReadBytes, at) != static_cast<ssize_t>(kReadBytes)) {
      say("BAD read at %lld\n", static_cast<long long>(at));
    }
    kept[slot] = piece * kReadBlocks;
  }
}

// Spreads the readers over the processors, so that each vCPU writes to memory.
void run_on(long cpu) {
  cpu_set_t only;
  CPU_ZERO(&only);
  CPU_SET(cpu, &only);
  if (sched_setaffinity(0, sizeof only, &only) != 0) give_up("no such processor");
}

[[noreturn]] void echo_forever() {
  const int fd = socket(AF_INET, SOCK_DGRAM, 0);
  sockaddr_in peer{};
  peer.sin_family = AF_INET;
  peer.sin_port = htons(kEchoPort);
  auto* address = reinterpret_cast<sockaddr*>(&peer);
  if (bind(fd, address, sizeof peer) != 0) give_up("no port to answer on");
  for (std::array<char, 2048> bytes;;) {
    socklen_t length = sizeof peer;
    const ssize_t got = recvfrom(fd, bytes.data(), bytes.size(), 0, address, &length);
    if (got > 0) sendto(fd, bytes.data(), static_cast<size_t>(got), 0, address, length);
  }
}

}  // namespace

int main() {
  open_serial();
  load_modules();
  say("ready\n");
  const std::string asked = text_of("/proc/cmdline");
  const long cpus = sysconf(_SC_NPROCESSORS_ONLN);
  say("cpus %ld\n", cpus);
  if (asked.find("dwcp.ip=") != std::string::npos) {
    bring_up(word_after(asked, "dwcp.ip="));
    if (fork() == 0) echo_forever();
  }
  for (int turn = 0; turn < 200 && access("/dev/vda", F_OK) != 0; ++turn) usleep(50'000);
  for (int reader = 0; reader < kReaders; ++reader) {
    if (fork() != 0) continue;
    run_on(reader % cpus);
    read_forever(static_cast<uint64_t>(reader), number_after(asked, "dwcp.kept=", kKeptReads));
  }
  const auto tick_us =
      static_cast<useconds_t>(number_after(asked, "dwcp.tick-ms=", kTickMs) * 1000);
  for (uint64_t tick = 1;; ++tick) {
    say("tick %08llx %llu\n", static_cast<unsigned long long>(tick & 0xffffffff),
        static_cast<unsigned long long>(now_ns() / 1'000'000));
    usleep(tick_us);
  }
}
