#include "disk/open_image.h"

#include <cerrno>
#include <cstring>
#include <mutex>
#include <system_error>
#include <utility>
#include <vector>

namespace dwcp::disk {
namespace {

constexpr uint64_t kScanPages = 256;

// O_DIRECT requires this alignment.
struct alignas(kPageBytes) Page {
  uint8_t bytes[kPageBytes] = {};
};

class Landing final : public PageFile {
 public:
  explicit Landing(std::shared_ptr<OpenImage> image) : image_(std::move(image)) {}
  int Read(uint64_t page, uint8_t* to) override { return image_->Read(page, to); }
  int Write(uint64_t first, uint64_t count, const uint8_t* bytes) override {
    int error = 0;
    for (uint64_t i = 0; i < count && error == 0; i++) {
      error = image_->Write(first + i, bytes == nullptr ? nullptr : bytes + i * kPageBytes);
    }
    return error;
  }
  int Clear(uint64_t first, uint64_t count) override { return Write(first, count, nullptr); }

 private:
  std::shared_ptr<OpenImage> image_;
};

}  // namespace

OpenImage::OpenImage(std::unique_ptr<Image> image, PageDigester digester)
    : image_(std::move(image)), digester_(std::move(digester)), digests_(image_->page_count()) {}

std::shared_ptr<Region> OpenImage::RegionOf(std::shared_ptr<OpenImage> image) {
  const uint64_t size_bytes = image->page_count() * kPageBytes;
  return Region::Of(std::make_shared<Landing>(std::move(image)), size_bytes);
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

int OpenImage::Write(uint64_t page, const uint8_t* bytes) {
  return Use([&] {
    image_->Write(page, bytes);
    digests_[page] = bytes == nullptr ? 0 : digester_.Digest(bytes) ^ digester_.of_zeros();
  });
}

int OpenImage::Scan(uint64_t first, uint64_t end, Survey* survey, PageSet* filled) {
  std::vector<Page> pages(kScanPages);
  return Use([&] {
    while (first < end && (first = image_->SkipZeros(first, end)) < end) {
      const uint64_t count = std::min(kScanPages, end - first);
      image_->Read(first, count, reinterpret_cast<uint8_t*>(pages.data()));
      for (uint64_t i = 0; i < count; i++, first++) {
        const uint8_t* bytes = pages[i].bytes;
        if (IsZeroPage(bytes)) continue;
        digests_[first] = digester_.Digest(bytes) ^ digester_.of_zeros();
        if (survey == nullptr) continue;
        survey->hasher.Hash(bytes, survey->HashOf(first));
        filled->Add(first / kHashesPerPage);
      }
    }
  });
}

int OpenImage::Flush() {
  return Use([&] { image_->Flush(); });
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
}

}  // namespace dwcp::disk
