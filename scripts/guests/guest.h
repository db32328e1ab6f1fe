// Shared helpers of the guests' init programs: a serial port, the kernel's command line, a clock.
#pragma once

#include <errno.h>
#include <fcntl.h>
#include <sys/klog.h>
#include <sys/mount.h>
#include <sys/reboot.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <termios.h>
#include <time.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstdarg>
#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <string>

namespace dwcp::guest {

inline int serial = 1;

__attribute__((format(printf, 1, 2))) inline void say(const char* format, ...) {
  char line[160];
  va_list arguments;
  va_start(arguments, format);
  const int length = vsnprintf(line, sizeof line, format, arguments);
  va_end(arguments);
  size_t sent = 0;
  const size_t total = std::min(static_cast<size_t>(length), sizeof line - 1);
  while (sent < total) {
    const ssize_t wrote = write(serial, line + sent, total - sent);
    if (wrote > 0) sent += static_cast<size_t>(wrote);
  }
}

// Prints the reason and reboots, so that the host sees QEMU exit instead of a silent guest.
[[noreturn]] inline void give_up(const char* why) {
  say("BAD init %s\n", why);
  tcdrain(serial);
  reboot(RB_AUTOBOOT);
  _exit(1);
}

inline std::string text_of(const char* path) {
  std::string text;
  const int file = open(path, O_RDONLY | O_CLOEXEC);
  if (file < 0) give_up(path);
  std::array<char, 4096> part;
  for (ssize_t got; (got = read(file, part.data(), part.size())) > 0;) {
    text.append(part.data(), static_cast<size_t>(got));
  }
  close(file);
  return text;
}

// Loads the modules in dependency order. A module that is already present is no error.
inline void load_modules() {
  const std::string list = text_of("/modules/order");
  for (size_t from = 0; from < list.size();) {
    const size_t end = std::min(list.find('\n', from), list.size());
    const std::string path = "/modules/" + list.substr(from, end - from);
    from = end + 1;
    const int file = open(path.c_str(), O_RDONLY | O_CLOEXEC);
    const bool loaded = file >= 0 && syscall(SYS_finit_module, file, "", 0) == 0;
    if (!loaded && errno != EEXIST) give_up((path + ": " + strerror(errno)).c_str());
    close(file);
  }
}

inline uint64_t number_after(const std::string& text, const std::string& name, uint64_t otherwise) {
  const size_t at = text.find(name);
  return at == std::string::npos ? otherwise
                                 : strtoull(text.c_str() + at + name.size(), nullptr, 10);
}

inline std::string word_after(const std::string& text, const std::string& name) {
  const size_t at = text.find(name);
  if (at == std::string::npos) give_up(name.c_str());
  const size_t from = at + name.size();
  return text.substr(from, text.find_first_of(" \n", from) - from);
}

inline uint64_t now_ns() {
  timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return static_cast<uint64_t>(now.tv_sec) * 1'000'000'000 + static_cast<uint64_t>(now.tv_nsec);
}

inline void open_serial() {
  mkdir("/proc", 0755);
  mkdir("/sys", 0755);
  mkdir("/dev", 0755);
  mount("proc", "/proc", "proc", 0, nullptr);
  mount("sysfs", "/sys", "sysfs", 0, nullptr);
  mount("devtmpfs", "/dev", "devtmpfs", 0, nullptr);
  mknod("/dev/ttyS0", S_IFCHR | 0600, makedev(4, 64));
  const int port = open("/dev/ttyS0", O_RDWR | O_NOCTTY | O_CLOEXEC);
  if (port >= 0) serial = port;
  termios settings;
  if (tcgetattr(serial, &settings) == 0) {
    cfmakeraw(&settings);
    tcsetattr(serial, TCSANOW, &settings);
  }
  klogctl(8, nullptr, 1);  // mute the kernel, whose messages would corrupt our lines
}

}  // namespace dwcp::guest
