// Each hold is timed by the monotonic clock, which is cheap but runs on while the holder is
// descheduled. The thread's CPU clock does not, but costs a system call, which is longer than most
// holds. So a thread reads its CPU clock only now and then, and a long hold counts for no more than
// the CPU time used since that reading. The sum is an upper bound on the CPU time under the lock.
#include "engine/engine_lock.h"

#include <time.h>

#include <algorithm>

namespace dwcp {
namespace {

constexpr uint64_t kReadEveryNs = 500000;
constexpr uint64_t kLongHoldNs = 50000;

thread_local uint64_t read_at_ns = 0;
thread_local uint64_t read_cpu_ns = 0;

uint64_t Ns(clockid_t clock) {
  timespec now;
  clock_gettime(clock, &now);
  return static_cast<uint64_t>(now.tv_sec) * 1000000000 + static_cast<uint64_t>(now.tv_nsec);
}

}  // namespace

void EngineLock::lock() {
  if (const uint64_t now_ns = Ns(CLOCK_MONOTONIC); now_ns - read_at_ns > kReadEveryNs) {
    read_at_ns = now_ns;
    read_cpu_ns = Ns(CLOCK_THREAD_CPUTIME_ID);
  }
  mutex_.lock();
  taken_ns_ = Ns(CLOCK_MONOTONIC);
}

void EngineLock::unlock() {
  uint64_t took_ns = Ns(CLOCK_MONOTONIC) - taken_ns_;
  if (took_ns > kLongHoldNs) took_ns = std::min(took_ns, Ns(CLOCK_THREAD_CPUTIME_ID) - read_cpu_ns);
  held_ns_.store(held_ns() + took_ns, std::memory_order_relaxed);
  mutex_.unlock();
}

}  // namespace dwcp
