#include "disk/open_image.h"

#include <cerrno>
#include <cstring>
#include <mutex>
#include <system_error>
#include <utility>
#include <vector>

namespace dwcp::disk {
namespace {

// The data that one call reads. Its storage may be slow, and its caller has time-outs.
constexpr uint64_t kScannedPagesMax = 8192;
constexpr uint64_t kDigestedPagesMax = kScannedPagesMax + kHashesPerPage;

// O_DIRECT requires this alignment.
struct alignas(kPageBytes) Page {
  uint8_t bytes[kPageBytes] = {};
};

class DecodedChunk final : public PageFile {
 public:
  explicit DecodedChunk(std::shared_ptr<OpenImage> image) : image_(std::move(image)) {}
  int Read(uint64_t page, uint8_t* to) override { return image_->Read(page, to); }
  int Write(uint64_t first, uint64_t count, const uint8_t* bytes) override {
    return image_->Write(first, count, bytes);
  }
  int Clear(uint64_t first, uint64_t count) override { return Write(first, count, nullptr); }

 private:
  std::shared_ptr<OpenImage> image_;
};

}  // namespace

OpenImage::OpenImage(std::unique_ptr<Image> image, PageDigester digester)
    : image_(std::move(image)),
      digester_(std::move(digester)),
      page_count_(image_->page_count()),
      digests_(page_count_),
      recorded_(page_count_) {}

std::shared_ptr<Region> OpenImage::RegionOf(std::shared_ptr<OpenImage> image) {
  const uint64_t size_bytes = image->page_count() * kPageBytes;
  return Region::Of(std::make_shared<DecodedChunk>(std::move(image)), size_bytes);
}

template <typename Work>
int OpenImage::Attempt(Work work) {
  if (image_ == nullptr) return ECANCELED;
  try {
    if (error_ == 0) work();
  } catch (const std::system_error& error) {
    int none = 0;
    error_.compare_exchange_strong(none, error.code() ? error.code().value() : EIO);
  }
  return error_;
}

template <typename Work>
int OpenImage::Use(Work work) {
  std::shared_lock<std::shared_mutex> lock(mutex_);
  return Attempt(work);
}

int OpenImage::Read(uint64_t page, uint8_t* to) {
  return Use([&] {
    Page aligned;
    image_->Read(page, 1, aligned.bytes);
    std::memcpy(to, aligned.bytes, kPageBytes);
  });
}

int OpenImage::Write(uint64_t first, uint64_t count, const uint8_t* bytes) {
  return Use([&] {
    image_->Write(first, count, bytes);
    if (bytes != nullptr) return Record(first, count, bytes);
    std::lock_guard<std::mutex> lock(recorded_mutex_);
    for (uint64_t page = first; page < first + count; page++) recorded_.Remove(page);
  });
}

void OpenImage::Record(uint64_t first, uint64_t count, const uint8_t* bytes) {
  for (uint64_t i = 0; i < count; i++)
    digests_[first + i] = digester_.Digest(bytes + i * kPageBytes);
  std::lock_guard<std::mutex> lock(recorded_mutex_);
  recorded_.AddRange(first, count);
}

int OpenImage::Scan(uint64_t* next, uint64_t end, PageHashes* page_hashes) {
  std::vector<Page> pages(kHashesPerPage);
  return Use([&] {
    for (uint64_t read = 0; *next < end && read < kScannedPagesMax;) {
      uint64_t first = image_->SkipZeros(*next, end);
      *next = std::min(end, (first / kHashesPerPage + 1) * kHashesPerPage);
      while (first < *next) {
        if (first >= end_of_data_) end_of_data_ = image_->EndOfData(first);
        const uint64_t count = std::min<uint64_t>(*next, end_of_data_) - first;
        image_->Read(first, count, reinterpret_cast<uint8_t*>(pages.data()));
        for (uint64_t i = 0; i < count; i++, first++) {
          const uint8_t* bytes = pages[i].bytes;
          if (IsZeroPage(bytes)) continue;
          Record(first, 1, bytes);
          if (page_hashes == nullptr) continue;
          page_hashes->hasher.Hash(bytes, page_hashes->HashOf(first));
          page_hashes->filled.Add(first / kHashesPerPage);
        }
        read += count;
        if (first < *next) first = image_->SkipZeros(first, *next);
      }
    }
  });
}

DigestRuns OpenImage::Digests(uint64_t first, uint64_t end) {
  std::shared_lock<std::shared_mutex> lock(mutex_);
  std::lock_guard<std::mutex> recorded_lock(recorded_mutex_);
  // A run counts its pages in 32 bits.
  end = std::min(end, first + UINT32_MAX);
  DigestRuns runs;
  for (uint64_t left = kDigestedPagesMax; first < end && left > 0;) {
    uint64_t past = std::min(end, recorded_.Next(first));
    const PageDigest digest = past > first ? digester_.zero_page_digest() : digests_[first];
    if (past == first) {
      for (; past < end && left > 0 && recorded_.Has(past) && digests_[past] == digest; past++)
        left--;
    }
    runs.Append(digest, static_cast<uint32_t>(past - first));
    first = past;
  }
  return runs;
}

int OpenImage::Flush() {
  return Use([&] { image_->Flush(); });
}

std::unique_ptr<Image> OpenImage::Reopen() {
  std::unique_ptr<Image> reopened;
  Use([&] { reopened = image_->Reopen(); });
  return reopened;
}

int OpenImage::Close(bool flushes) {
  std::unique_lock<std::shared_mutex> lock(mutex_);
  if (flushes) Attempt([&] { image_->Flush(); });
  image_.reset();
  return error_;
}

void OpenImage::ForgetDigests() {
  std::unique_lock<std::shared_mutex> lock(mutex_);
  digests_.Clear();
  recorded_.Clear();
}

}  // namespace dwcp::disk
