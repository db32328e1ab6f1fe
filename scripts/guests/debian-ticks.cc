// The sign of life of the Debian guests (debian.mjs): `tick N` every 20 ms, and between the ticks
// one `served` for each unit of work that its load reports on standard input. Anything else from
// the load, and its end, is a fault.
#include <fcntl.h>
#include <sched.h>
#include <time.h>
#include <unistd.h>

#include <cstdio>
#include <string>

int main() {
  // Otherwise a busy guest would delay a tick, and that would look like downtime.
  const sched_param priority{1};
  sched_setscheduler(0, SCHED_FIFO, &priority);
  fcntl(STDIN_FILENO, F_SETFL, O_NONBLOCK);
  std::string line;
  for (unsigned tick = 0;; tick++) {
    std::printf("tick %08x\n", tick);
    char bytes[512];
    const ssize_t count = read(STDIN_FILENO, bytes, sizeof bytes);
    if (count == 0) std::puts("BAD: the load has ended");
    for (ssize_t i = 0; i < count; i++) {
      if (bytes[i] != '\n') {
        line += bytes[i];
        continue;
      }
      std::puts(line == "NOTICE:  served" ? "served" : ("BAD: " + line).c_str());
      line.clear();
    }
    std::fflush(stdout);
    const timespec pause{0, 20'000'000};
    nanosleep(&pause, nullptr);
  }
}
