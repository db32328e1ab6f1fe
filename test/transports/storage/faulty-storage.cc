// Preloaded into a test's process. Reads of a file fail, hang or crawl if its name ends that way.
// Reads of NAME.gated wait while NAME.gated.gate exists, and each adds a byte to NAME.gated.reads.
#include <dlfcn.h>
#include <fcntl.h>
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <mutex>
#include <string>

namespace {

std::string PathOf(int fd) {
  char link[32], path[4096] = {};
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  return readlink(link, path, sizeof path - 1) < 0 ? "" : path;
}

bool IsNamed(int fd, const std::string& ending) {
  const std::string path = PathOf(fd);
  return path.size() >= ending.size() && path.substr(path.size() - ending.size()) == ending;
}

void PassGate(const std::string& path) {
  while (access((path + ".gate").c_str(), F_OK) == 0) usleep(1000);
  const int reads = open((path + ".reads").c_str(), O_WRONLY | O_APPEND | O_CLOEXEC);
  (void)!write(reads, ".", 1);
  close(reads);
}

}  // namespace

extern "C" ssize_t pread64(int fd, void* to, size_t bytes, off64_t offset) {
  static const auto real = reinterpret_cast<decltype(&pread64)>(dlsym(RTLD_NEXT, "pread64"));
  if (IsNamed(fd, ".fails")) {
    errno = EIO;
    return -1;
  }
  while (IsNamed(fd, ".hangs")) pause();
  if (IsNamed(fd, ".gated")) PassGate(PathOf(fd));
  if (IsNamed(fd, ".crawls")) {
    static std::mutex one_head;
    std::lock_guard<std::mutex> lock(one_head);
    usleep(100000);
  }
  return real(fd, to, bytes, offset);
}
