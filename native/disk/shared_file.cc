#include "disk/shared_file.h"

#include <fcntl.h>
#include <pthread.h>
#include <sys/stat.h>
#include <unistd.h>

#include <atomic>
#include <new>
#include <system_error>
#include <thread>
#include <utility>

#include "disk/image_file.h"

namespace dwcp::disk {
namespace {

constexpr int kThreadsMax = 256;
std::atomic<int> threads{0};

}  // namespace

bool StartStorageThread(std::function<void()> work) {
  if (++threads <= kThreadsMax) {
    try {
      std::thread([work = std::move(work)] {
        pthread_setname_np(pthread_self(), "dwcp-storage");
        work();
        threads--;
      }).detach();
      return true;
    } catch (const std::system_error&) {
    }
  }
  threads--;
  return false;
}

std::unique_ptr<Image> OpenUncached(const std::string& path) {
  struct stat found;
  // Merely opening another kind of device can have an effect.
  if (stat(path.c_str(), &found) != 0 || !(S_ISREG(found.st_mode) || S_ISBLK(found.st_mode))) {
    return nullptr;
  }
  const int fd = open(path.c_str(), O_RDONLY | O_DIRECT | O_NONBLOCK | O_CLOEXEC);
  if (fd < 0) return nullptr;
  const off_t size_bytes = lseek(fd, 0, SEEK_END);
  std::unique_ptr<Image> image;
  try {
    const auto whole_bytes = static_cast<uint64_t>(size_bytes) / kPageBytes * kPageBytes;
    if (size_bytes > 0) image = std::make_unique<ImageFile>(fd, whole_bytes);
  } catch (const std::system_error&) {
  }
  close(fd);
  return image;
}

AlignedPages AllocatePages(uint64_t count) {
  void* bytes = std::aligned_alloc(kPageBytes, count * kPageBytes);
  if (bytes == nullptr) throw std::bad_alloc();
  return AlignedPages(static_cast<uint8_t*>(bytes));
}

}  // namespace dwcp::disk
