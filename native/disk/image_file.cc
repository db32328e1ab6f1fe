#include "disk/image_file.h"

#include <fcntl.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <system_error>

#include "memory/page_kernels.h"

namespace dwcp::disk {
namespace {

[[noreturn]] void Throw(int error, const char* what) {
  throw std::system_error(error, std::generic_category(), what);
}

off_t OffsetOf(uint64_t page, size_t within = 0) {
  return static_cast<off_t>(page * kPageBytes + within);
}

}  // namespace

ImageFile::ImageFile(int fd, uint64_t size_bytes)
    : Image(size_bytes), fd_(fcntl(fd, F_DUPFD_CLOEXEC, 0)) {
  if (fd_ < 0) Throw(errno, "duplicating a disk image's descriptor");
}

ImageFile::~ImageFile() { close(fd_); }

void ImageFile::Read(uint64_t first, uint64_t count, uint8_t* to) {
  const size_t wanted = BytesOf(first, count);
  size_t done = 0;
  while (done < wanted) {
    const ssize_t got = pread(fd_, to + done, wanted - done, OffsetOf(first, done));
    if (got < 0 && errno == EINTR) continue;
    if (got < 0) Throw(errno, "reading a disk image");
    if (got == 0) break;  // past the end of the file, read zeros
    done += static_cast<size_t>(got);
  }
  std::memset(to + done, 0, count * kPageBytes - done);
}

void ImageFile::Write(uint64_t first, uint64_t count, const uint8_t* bytes) {
  if (bytes == nullptr) return Clear(first, first + count);
  const size_t wanted = BytesOf(first, count);
  for (size_t done = 0; done < wanted;) {
    const ssize_t put = pwrite(fd_, bytes + done, wanted - done, OffsetOf(first, done));
    if (put < 0 && errno == EINTR) continue;
    if (put <= 0) Throw(put < 0 ? errno : EIO, "writing a disk image");
    done += static_cast<size_t>(put);
  }
}

void ImageFile::Clear(uint64_t first, uint64_t end) {
  first = FindData(first, end);
  if (first == end) return;
  const auto bytes = static_cast<off_t>(BytesOf(first, end - first));
  (void)fallocate(fd_, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, OffsetOf(first), bytes);
  // Not every file system or device supports punching holes.
  while ((first = FindData(first, end)) < end) Write(first++, 1, kZeroPage);
}

uint64_t ImageFile::FindData(uint64_t first, uint64_t end) {
  alignas(64) uint8_t bytes[kPageBytes];
  for (; first < end && (first = SkipZeros(first, end)) < end; first++) {
    Read(first, 1, bytes);
    if (!IsZeroPage(bytes)) return first;
  }
  return end;
}

uint64_t ImageFile::SkipZeros(uint64_t first, uint64_t end) {
  const off_t data = lseek(fd_, OffsetOf(first), SEEK_DATA);
  if (data < 0) return errno == ENXIO ? end : first;
  return std::clamp(static_cast<uint64_t>(data) / kPageBytes, first, end);
}

uint64_t ImageFile::EndOfData(uint64_t first) {
  const off_t hole = lseek(fd_, OffsetOf(first), SEEK_HOLE);
  return hole < 0 ? page_count() : std::max(first + 1, PagesOf(static_cast<uint64_t>(hole)));
}

void ImageFile::Flush() {
  if (fdatasync(fd_) != 0) Throw(errno, "flushing a disk image");
}

std::unique_ptr<Image> ImageFile::Reopen() {
  try {
    return std::make_unique<ImageFile>(fd_, size_bytes());
  } catch (const std::system_error&) {
    return nullptr;
  }
}

}  // namespace dwcp::disk
