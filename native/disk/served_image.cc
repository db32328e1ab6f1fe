#include "disk/served_image.h"

#include <cerrno>
#include <cstring>
#include <system_error>

namespace dwcp::disk {
namespace {

constexpr size_t kGatheredPagesMax = 512;

}  // namespace

ServedImage::ServedImage(const std::string& socket_path, const std::string& export_name,
                         uint64_t size_bytes)
    : Image(size_bytes),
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

void ServedImage::Write(uint64_t page, const uint8_t* bytes) {
  std::lock_guard<std::mutex> lock(mutex_);
  gathered_[page].assign(bytes, bytes == nullptr ? bytes : bytes + kPageBytes);
  if (gathered_.size() >= kGatheredPagesMax) Drain();
}

uint64_t ServedImage::SkipZeros(uint64_t first, uint64_t end) {
  std::lock_guard<std::mutex> lock(mutex_);
  Drain();
  const Extent extent = client_.Extents(first * kPageBytes, BytesOf(first, end - first)).front();
  return extent.flags & kReadsAsZero ? std::min(end, first + extent.bytes / kPageBytes) : first;
}

void ServedImage::Flush() {
  {
    std::lock_guard<std::mutex> lock(mutex_);
    Drain();
  }
  std::lock_guard<std::mutex> lock(flush_mutex_);
  flusher_.Flush();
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
  }
  gathered_.clear();
}

}  // namespace dwcp::disk
