// Preloaded into a test's process. Reads of a file fail, hang or crawl if its name ends that way.
#include <dlfcn.h>
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <cstring>
#include <mutex>

namespace {

bool IsNamed(int fd, const char* ending) {
  char link[32], path[4096] = {};
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  const ssize_t length = readlink(link, path, sizeof path - 1), tail = strlen(ending);
  return length >= tail && strcmp(path + length - tail, ending) == 0;
}

}  // namespace

extern "C" ssize_t pread64(int fd, void* to, size_t bytes, off64_t offset) {
  static const auto real = reinterpret_cast<decltype(&pread64)>(dlsym(RTLD_NEXT, "pread64"));
  if (IsNamed(fd, ".fails")) {
    errno = EIO;
    return -1;
  }
  while (IsNamed(fd, ".hangs")) pause();
  if (IsNamed(fd, ".crawls")) {
    static std::mutex one_head;
    std::lock_guard<std::mutex> lock(one_head);
    usleep(100000);
  }
  return real(fd, to, bytes, offset);
}
