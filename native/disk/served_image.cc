#include "disk/served_image.h"

#include <cerrno>
#include <cstring>
#include <system_error>

#include "memory/page_kernels.h"

namespace dwcp::disk {
namespace {

constexpr size_t kGatheredPagesMax = 512;

}  // namespace

ServedImage::ServedImage(const std::string& socket_path, const std::string& export_name,
                         uint64_t size_bytes)
    : Image(size_bytes),
      socket_path_(socket_path),
      export_name_(export_name),
      client_(socket_path, export_name, kAllocation),
      flusher_(socket_path, export_name, kAllocation) {
  if (client_.size_bytes() != size_bytes) {
    throw std::system_error(EINVAL, std::generic_category(),
                            "the size of the disk image differs from the expected size");
  }
}

void ServedImage::Read(uint64_t first, uint64_t count, uint8_t* to) {
  std::lock_guard<std::mutex> lock(mutex_);
  if (gathered_.lower_bound(first) != gathered_.lower_bound(first + count)) Drain();
  const uint64_t bytes = BytesOf(first, count);
  client_.Read(first * kPageBytes, static_cast<uint32_t>(bytes), to);
  std::memset(to + bytes, 0, count * kPageBytes - bytes);
}

void ServedImage::Write(uint64_t first, uint64_t count, const uint8_t* bytes) {
  std::lock_guard<std::mutex> lock(mutex_);
  for (uint64_t i = 0; i < count; i++) {
    std::vector<uint8_t>& page = gathered_[first + i];
    page.clear();
    if (bytes != nullptr) page.assign(bytes + i * kPageBytes, bytes + (i + 1) * kPageBytes);
  }
  if (gathered_.size() >= kGatheredPagesMax) Drain();
}

uint64_t ServedImage::SkipZeros(uint64_t first, uint64_t end) {
  std::lock_guard<std::mutex> lock(mutex_);
  Drain();
  const uint64_t end_offset = std::min(client_.size_bytes(), end * kPageBytes);
  for (uint64_t offset = first * kPageBytes; offset < end_offset;) {
    const Extent extent = client_.ExtentAt(offset);
    if ((extent.flags & kReadsAsZero) == 0) return offset / kPageBytes;
    offset = extent.end();
  }
  return end;
}

uint64_t ServedImage::EndOfData(uint64_t first) {
  std::lock_guard<std::mutex> lock(mutex_);
  Drain();
  const Extent extent = client_.ExtentAt(first * kPageBytes);
  // The page may begin with the end of a hole.
  return extent.flags & kReadsAsZero ? first + 1 : PagesOf(extent.end());
}

void ServedImage::Flush() {
  {
    std::lock_guard<std::mutex> lock(mutex_);
    Drain();
  }
  std::lock_guard<std::mutex> lock(flush_mutex_);
  flusher_.Flush();
}

std::unique_ptr<Image> ServedImage::Reopen() {
  {
    std::lock_guard<std::mutex> lock(mutex_);
    Drain();
  }
  try {
    return std::make_unique<ServedImage>(socket_path_, export_name_, size_bytes());
  } catch (const std::system_error&) {
    return nullptr;
  }
}

void ServedImage::Drain() {
  std::vector<uint8_t> run;
  for (auto at = gathered_.begin(); at != gathered_.end(); run.clear()) {
    const uint64_t first = at->first;
    const bool is_zero = at->second.empty();
    uint64_t count = 0;
    while (at != gathered_.end() && at->first == first + count && at->second.empty() == is_zero) {
      run.insert(run.end(), at->second.begin(), at->second.end());
      count++;
      at++;
    }
    const auto bytes = static_cast<uint32_t>(BytesOf(first, count));
    client_.Write(first * kPageBytes, bytes, is_zero ? nullptr : run.data());
    if (is_zero) RequireZeros(first, count);
  }
  gathered_.clear();
}

void ServedImage::RequireZeros(uint64_t first, uint64_t count) {
  std::vector<uint8_t> read(count * kPageBytes);
  client_.Read(first * kPageBytes, static_cast<uint32_t>(BytesOf(first, count)), read.data());
  for (uint64_t i = 0; i < count; i++) {
    if (IsZeroPage(&read[i * kPageBytes])) continue;
    throw std::system_error(EIO, std::generic_category(), "a cleared block still has data");
  }
}

}  // namespace dwcp::disk
