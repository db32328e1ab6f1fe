// A guest's workload on its first disk: it keeps writing scattered blocks with O_DIRECT, and reads
// each back to compare it. The write counts are kept only in memory, so a disk that is out of step
// with memory after a migration is detected at once.
#pragma once

#include <pthread.h>

#include <cstring>
#include <vector>

#include "guest.h"

namespace dwcp::guest {

class DiskWork {
 public:
  // Fills the blocks, then continues on a background thread. Prints `BAD disk ...` for each block
  // that differs from the last write.
  static void start(uint64_t bytes_per_sec, uint64_t bytes_in_use) {
    load_modules();
    auto* work = new DiskWork(bytes_per_sec, bytes_in_use);
    for (uint64_t block = 0; block < work->times_.size(); ++block) work->put(block);
    say("disk filled\n");
    pthread_t thread;
    const auto run = [](void* self) -> void* { static_cast<DiskWork*>(self)->go_on(); };
    if (pthread_create(&thread, nullptr, run, work) != 0) give_up("no thread for the disk");
  }

  // Reads a part of the disk into the page cache, which lasts as long as the device is open.
  static void cache(uint64_t from, uint64_t bytes) {
    const int file = open("/dev/vda", O_RDONLY | O_CLOEXEC);
    std::vector<char> buffer(1 << 16);
    for (uint64_t at = from; at < from + bytes; at += buffer.size()) {
      if (pread(file, buffer.data(), buffer.size(), static_cast<off_t>(at)) < 0) give_up("no disk");
    }
  }

 private:
  static constexpr uint64_t kBlockBytes = 4096;
  static constexpr uint64_t kWords = kBlockBytes / sizeof(uint64_t);
  static constexpr uint64_t kWritesPerFlush = 64;

  DiskWork(uint64_t bytes_per_sec, uint64_t bytes_in_use)
      : pause_ns_(1'000'000'000 * kBlockBytes / std::max<uint64_t>(bytes_per_sec, kBlockBytes)),
        times_(std::max<uint64_t>(bytes_in_use / kBlockBytes, 1)) {
    for (int turn = 0; turn < 200 && access("/dev/vda", F_OK) != 0; ++turn) usleep(50'000);
    file_ = open("/dev/vda", O_RDWR | O_DIRECT | O_CLOEXEC);
    void* memory = nullptr;
    if (file_ < 0 || posix_memalign(&memory, kBlockBytes, 2 * kBlockBytes) != 0) give_up("no disk");
    wanted_ = static_cast<uint64_t*>(memory);
    found_ = wanted_ + kWords;
  }

  [[noreturn]] void go_on() {
    uint64_t random = 88172645463325252;
    uint64_t due_ns = now_ns();
    for (uint64_t turn = 1;; ++turn) {
      random ^= random << 13, random ^= random >> 7, random ^= random << 17;
      check(turn % times_.size());
      check(random % times_.size());
      put(random % times_.size());
      if (turn % kWritesPerFlush == 0) fdatasync(file_);
      // Writes missed during a pause are skipped, so that no burst follows.
      due_ns = std::max(due_ns + pause_ns_, now_ns());
      const uint64_t now = now_ns();
      if (due_ns > now) usleep((due_ns - now) / 1000);
    }
  }

  void put(uint64_t block) {
    fill(block, ++times_[block]);
    const off_t at = static_cast<off_t>(block * kBlockBytes);
    if (pwrite(file_, wanted_, kBlockBytes, at) != kBlockBytes) say("BAD disk write %d\n", errno);
  }

  void check(uint64_t block) {
    fill(block, times_[block]);
    const off_t at = static_cast<off_t>(block * kBlockBytes);
    const bool is_read = pread(file_, found_, kBlockBytes, at) == kBlockBytes;
    if (is_read && memcmp(wanted_, found_, kBlockBytes) == 0) return;
    say("BAD disk block %llu: written %u times, found %llu\n",
        static_cast<unsigned long long>(block), times_[block],
        static_cast<unsigned long long>(found_[1]));
  }

  // Makes half of the block random and the other half compressible.
  void fill(uint64_t block, uint32_t times) {
    uint64_t state = (block << 32 | times) * 0x9e3779b97f4a7c15 + 1;
    wanted_[0] = block;
    wanted_[1] = times;
    for (uint64_t at = 2; at < kWords; ++at) {
      state ^= state << 13, state ^= state >> 7, state ^= state << 17;
      wanted_[at] = at < kWords / 2 ? state : 0x2020202020202020 + times;
    }
  }

  int file_;
  uint64_t pause_ns_;
  uint64_t* wanted_;
  uint64_t* found_;
  std::vector<uint32_t> times_;
};

}  // namespace dwcp::guest
