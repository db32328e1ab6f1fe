// JavaScript bindings for disk images. An asynchronous call runs on a thread of its own, and
// reports to the `(error, value)` callback that is its last argument.
#include "binding/disk_binding.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <memory>
#include <mutex>
#include <string>
#include <system_error>
#include <utility>
#include <vector>

#include "binding/memory/digest_binding.h"
#include "binding/memory/digest_key.h"
#include "binding/memory/page_set_wrap.h"
#include "binding/memory/region_wrap.h"
#include "binding/native_error.h"
#include "binding/own_thread.h"
#include "disk/disk_reader.h"
#include "disk/image_file.h"
#include "disk/served_image.h"
#include "disk/shared_index.h"
#include "disk/shared_reader.h"

namespace dwcp {
namespace {

constexpr char kThreadName[] = "dwcp-disk";

void Require(int error, const char* what) {
  if (error != 0) throw std::system_error(error, std::generic_category(), what);
}

uint64_t ToUint64(const Napi::Value& value) {
  return static_cast<uint64_t>(value.As<Napi::Number>().Int64Value());
}

PageSet* PagesFrom(const Napi::Value& value, uint64_t page_count) {
  PageSet* pages = &PageSetWrap::From(value).set();
  if (pages->page_count() == page_count) return pages;
  throw Napi::RangeError::New(value.Env(), "the page set and the region differ in size");
}

// Converts a JavaScript {secret, hashes, filled} object, or null, into PageHashes: a table with a
// keyed hash of each disk page, by which two hosts find the pages in which their images differ.
std::shared_ptr<disk::PageHashes> PageHashesFrom(const Napi::Value& value, uint64_t page_count) {
  if (value.IsNull()) return nullptr;
  const auto object = value.As<Napi::Object>();
  const auto hashes = RegionWrap::From(object.Get("hashes")).region();
  if (hashes->page_count() * disk::kHashesPerPage < page_count) {
    throw Napi::RangeError::New(value.Env(), "the page hashes cover fewer pages than the disk has");
  }
  const disk::DiskSecret secret = DiskSecretFrom(object.Get("secret"));
  const PageSet& filled = *PagesFrom(object.Get("filled"), hashes->page_count());
  return std::shared_ptr<disk::PageHashes>(
      new disk::PageHashes{PageHasher(secret.data()), hashes, filled});
}

// The JavaScript class DiskImage. `new DiskImage(sizeBytes, digestKey, fd)` opens a raw image, and
// `new DiskImage(sizeBytes, digestKey, socketPath, exportName)` an image served over NBD.
class ImageWrap : public Napi::ObjectWrap<ImageWrap> {
 public:
  static Napi::Function Define(Napi::Env env) {
    return DefineClass(
        env, "DiskImage",
        {InstanceMethod<&ImageWrap::WriteRegion>("writeRegion"),
         InstanceMethod<&ImageWrap::Scan>("scan"), InstanceMethod<&ImageWrap::Digests>("digests"),
         InstanceMethod<&ImageWrap::ForgetDigests>("forgetDigests"),
         InstanceMethod<&ImageWrap::Flush>("flush"), InstanceMethod<&ImageWrap::Close>("close")});
  }

  explicit ImageWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
    image_ = WithNativeErrors(info.Env(), [&] {
      return std::make_shared<disk::OpenImage>(Open(info), DigesterOf(info[1]));
    });
  }
  const std::shared_ptr<disk::OpenImage>& image() const { return image_; }

 private:
  static std::unique_ptr<disk::Image> Open(const Napi::CallbackInfo& info) {
    const uint64_t size_bytes = ToUint64(info[0]);
    if (info[2].IsNumber()) {
      return std::make_unique<disk::ImageFile>(info[2].As<Napi::Number>().Int32Value(), size_bytes);
    }
    return std::make_unique<disk::ServedImage>(info[2].As<Napi::String>(),
                                               info[3].As<Napi::String>(), size_bytes);
  }

  // Reads the arguments (firstPage, pageCount) and returns firstPage + pageCount. Throws a
  // RangeError if that range extends beyond the disk.
  uint64_t EndOf(const Napi::CallbackInfo& info) const {
    const uint64_t first = ToUint64(info[0]), count = ToUint64(info[1]), all = image_->page_count();
    if (first <= all && count <= all - first) return first + count;
    throw Napi::RangeError::New(info.Env(), "the page range is outside the disk");
  }

  Napi::Value WriteRegion(const Napi::CallbackInfo& info) {
    return RegionWrap::New(info.Env(), disk::OpenImage::RegionOf(image_));
  }

  // JavaScript method scan(firstPage, pageCount, survey, done): answers with the number of pages
  // that OpenImage::Scan covered.
  void Scan(const Napi::CallbackInfo& info) {
    const uint64_t first = ToUint64(info[0]), end = EndOf(info);
    const auto page_hashes = PageHashesFrom(info[2], image_->page_count());
    const auto filled = page_hashes ? Hold(info[2].As<Napi::Object>().Get("filled")) : nullptr;
    const auto next = std::make_shared<uint64_t>(first);
    const auto run = [image = image_, next, end, page_hashes] {
      Require(image->Scan(next.get(), end, page_hashes.get()), "reading a disk image");
    };
    const auto answer = [first, next, page_hashes, filled](Napi::Env env) -> Napi::Value {
      if (page_hashes) PageSetWrap::From(filled->Value()).set() = std::move(page_hashes->filled);
      return Napi::Number::New(env, static_cast<double>(*next - first));
    };
    RunOnOwnThread(kThreadName, info[3], run, answer);
  }

  // JavaScript method digests(firstPage, pageCount, done).
  void Digests(const Napi::CallbackInfo& info) {
    const uint64_t first = ToUint64(info[0]), end = EndOf(info);
    const auto runs = std::make_shared<DigestRuns>();
    RunOnOwnThread(
        kThreadName, info[2],
        [image = image_, first, end, runs] { *runs = image->Digests(first, end); },
        [runs](Napi::Env env) { return ToJavaScript(env, *runs); });
  }

  void ForgetDigests(const Napi::CallbackInfo& info) {
    RunOnOwnThread(kThreadName, info[0], [image = image_] { image->ForgetDigests(); });
  }

  void Flush(const Napi::CallbackInfo& info) {
    RunOnOwnThread(kThreadName, info[0],
                   [image = image_] { Require(image->Flush(), "flushing a disk image"); });
  }

  // JavaScript method close(flushes, done): closes the image, after a flush if `flushes` is true.
  void Close(const Napi::CallbackInfo& info) {
    const bool flushes = info[0].As<Napi::Boolean>();
    RunOnOwnThread(kThreadName, info[1], [image = image_, flushes] {
      Require(image->Close(flushes), "closing a disk image");
    });
  }

  std::shared_ptr<disk::OpenImage> image_;
};

// The JavaScript class DiskContents, which lets a memory page be sent as a reference to an equal
// disk page. Its arguments are (secret, pageCount) at the source and (secret, image, timeoutMs) at
// the destination.
class ContentsWrap : public Napi::ObjectWrap<ContentsWrap> {
 public:
  static Napi::Function Define(Napi::Env env) {
    return DefineClass(env, "DiskContents",
                       {InstanceMethod<&ContentsWrap::IsStuck>("isStuck"),
                        InstanceMethod<&ContentsWrap::Close>("close")});
  }

  explicit ContentsWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
    const disk::DiskSecret secret = DiskSecretFrom(info[0]);
    if (info[1].IsNumber()) {
      contents_ = std::make_shared<disk::DiskContents>(secret, ToUint64(info[1]));
      index_ = std::make_shared<disk::SharedIndex>(contents_);
    } else {
      const ImageWrap* wrap = ImageWrap::Unwrap(info[1].As<Napi::Object>());
      reader_ =
          std::make_shared<disk::SharedReader>(secret, wrap->image(), ToUint64(info[2]) * 1000);
    }
  }
  ~ContentsWrap() override { End(); }

  static const ContentsWrap& From(const Napi::Value& value) {
    return *Unwrap(value.As<Napi::Object>());
  }
  // Null once it is closed.
  const std::shared_ptr<disk::DiskContents>& contents() const { return contents_; }
  void ShareWith(ContentExchange* exchange, const TransferName& name) const {
    exchange->ShareStorage({name, index_, reader_});
  }

 private:
  Napi::Value IsStuck(const Napi::CallbackInfo& info) {
    return Napi::Boolean::New(info.Env(), reader_ != nullptr && reader_->IsStuck());
  }

  void Close(const Napi::CallbackInfo&) { End(); }

  void End() {
    contents_.reset();
    if (index_ != nullptr) std::exchange(index_, nullptr)->Close();
    if (reader_ != nullptr) std::exchange(reader_, nullptr)->Close();
  }

  std::shared_ptr<disk::DiskContents> contents_;
  std::shared_ptr<disk::SharedIndex> index_;
  std::shared_ptr<disk::SharedReader> reader_;
};

// The JavaScript class DiskReader(region, socketPath, exportName, bitmap, contents, secret),
// which reads a running QEMU's disk over NBD. disk::Pass explains the arguments.
class DiskReaderWrap : public Napi::ObjectWrap<DiskReaderWrap> {
 public:
  static Napi::Function Define(Napi::Env env) {
    return DefineClass(env, "DiskReader",
                       {InstanceMethod<&DiskReaderWrap::ReadAhead>("readAhead"),
                        InstanceMethod<&DiskReaderWrap::CompareWith>("compareWith"),
                        InstanceMethod<&DiskReaderWrap::Next>("next"),
                        InstanceMethod<&DiskReaderWrap::Close>("close")});
  }

  explicit DiskReaderWrap(const Napi::CallbackInfo& info)
      : ObjectWrap(info), state_(std::make_shared<State>()) {
    const auto region = RegionWrap::From(info[0]).region();
    page_count_ = region->page_count();
    state_->pass = {region,
                    info[1].As<Napi::String>(),
                    info[2].As<Napi::String>(),
                    info[3].As<Napi::String>(),
                    info[4].IsNull() ? nullptr : ContentsWrap::From(info[4]).contents(),
                    info[5].IsNull() ? std::nullopt : std::optional(DiskSecretFrom(info[5]))};
  }
  ~DiskReaderWrap() override { Cancel(); }

 private:
  struct State {
    disk::Pass pass;
    std::mutex mutex;
    std::shared_ptr<disk::DiskReader> reader;
    bool closed = false;
    uint64_t seen_bytes = 0;
  };

  // JavaScript method readAhead(bytesMax, done).
  void ReadAhead(const Napi::CallbackInfo& info) {
    Run(info[1], [most = ToUint64(info[0])](auto& reader) { return reader.ReadAhead(most); });
  }

  // JavaScript method compareWith(survey, done).
  void CompareWith(const Napi::CallbackInfo& info) {
    const auto run = [state = state_, survey = PageHashesFrom(info[0], page_count_)] {
      Reader(state.get())->CompareWith(survey);
    };
    RunOnOwnThread(kThreadName, info[1], run);
  }

  // JavaScript method next(pages, bytesMax, done): examines about `bytesMax` more bytes of the
  // disk, and adds the pages that must be sent to `pages`.
  void Next(const Napi::CallbackInfo& info) {
    PageSet* pages = PagesFrom(info[0], page_count_);
    const uint64_t most = ToUint64(info[1]);
    Run(
        info[2], [pages, most](auto& reader) { return reader.Next(pages, most); }, Hold(info[0]));
  }

  // Answers `done` with the bytes that `read` examined, and keeps `held` alive until then. Calls
  // must not overlap.
  template <typename Read>
  void Run(const Napi::Value& done, Read read, decltype(Hold(done)) held = nullptr) {
    const auto run = [state = state_, read] { state->seen_bytes = read(*Reader(state.get())); };
    RunOnOwnThread(kThreadName, done, run, [state = state_, held](Napi::Env env) {
      return Napi::Number::New(env, static_cast<double>(state->seen_bytes));
    });
  }

  // Connects on the first read, off the event loop, because connecting blocks.
  static std::shared_ptr<disk::DiskReader> Reader(State* state) {
    {
      std::lock_guard<std::mutex> lock(state->mutex);
      if (state->closed) {
        throw std::system_error(ECANCELED, std::generic_category(), "the reader was closed");
      }
      if (state->reader != nullptr) return state->reader;
    }
    auto opened = std::make_shared<disk::DiskReader>(std::move(state->pass));
    std::lock_guard<std::mutex> lock(state->mutex);
    if (state->closed) opened->Cancel();
    return state->reader = std::move(opened);
  }

  void Close(const Napi::CallbackInfo&) { Cancel(); }

  // Reads in progress fail. The connection closes with the last read.
  void Cancel() {
    std::lock_guard<std::mutex> lock(state_->mutex);
    state_->closed = true;
    if (state_->reader != nullptr) state_->reader->Cancel();
    state_->reader.reset();
  }

  std::shared_ptr<State> state_;
  uint64_t page_count_ = 0;
};

// JavaScript function createSparseRegion(pageCount): returns private memory that is allocated only
// where it is written.
Napi::Value CreateSparseRegion(const Napi::CallbackInfo& info) {
  const uint64_t size_bytes = ToUint64(info[0]) * kPageBytes;
  const auto region = WithNativeErrors(info.Env(), [&] { return Region::Scratch(size_bytes); });
  // Turn off transparent huge pages. The region is as large as a disk, and with huge pages a few
  // scattered writes would allocate nearly all of it.
  (void)madvise(region->page(0), size_bytes, MADV_NOHUGEPAGE);
  return RegionWrap::New(info.Env(), region);
}

// dropPages(region, pages, done): frees these pages of a scratch region. They then read as zeros.
void DropPages(const Napi::CallbackInfo& info) {
  auto region = RegionWrap::From(info[0]).region();
  const PageSet* pages = PagesFrom(info[1], region->page_count());
  auto run = [region = std::move(region), pages] {
    for (uint64_t first = pages->Next(0); first < pages->page_count();) {
      uint64_t end = first + 1;
      while (end < pages->page_count() && pages->Has(end)) end++;
      (void)madvise(region->page(first), (end - first) * kPageBytes, MADV_DONTNEED);
      first = pages->Next(end);
    }
  };
  RunOnOwnThread(kThreadName, info[2], std::move(run),
                 [held = Hold(info[1])](Napi::Env env) { return env.Undefined(); });
}

}  // namespace

disk::DiskSecret DiskSecretFrom(const Napi::Value& value) {
  const auto bytes = value.As<Napi::Uint8Array>();
  disk::DiskSecret secret;
  if (bytes.ByteLength() != secret.size())
    throw Napi::RangeError::New(value.Env(), "the disk secret has the wrong length");
  std::copy_n(bytes.Data(), secret.size(), secret.begin());
  return secret;
}

void ShareDisk(ContentExchange* exchange, const TransferName& name, const Napi::Value& contents) {
  ContentsWrap::From(contents).ShareWith(exchange, name);
}

void RegisterDisk(Napi::Env env, Napi::Object exports) {
  exports.Set("DiskImage", ImageWrap::Define(env));
  exports.Set("DiskContents", ContentsWrap::Define(env));
  exports.Set("DiskReader", DiskReaderWrap::Define(env));
  exports.Set("createSparseRegion", Napi::Function::New<CreateSparseRegion>(env));
  exports.Set("dropPages", Napi::Function::New<DropPages>(env));
}

}  // namespace dwcp
