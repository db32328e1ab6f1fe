// JavaScript bindings for references to disks that both hosts can read. No call does any I/O.
#include "binding/storage_binding.h"

#include <algorithm>
#include <memory>
#include <string>
#include <vector>

#include "binding/disk_binding.h"
#include "binding/memory/region_wrap.h"
#include "disk/shared_index.h"
#include "disk/shared_reader.h"

namespace dwcp {
namespace {

// The JavaScript class SharedDisks. `new SharedDisks(files, {indexBytesMax})` is the source's side,
// and `new SharedDisks(files, {timeoutMs})` the destination's. Each file is {path, secret}.
class SharedDisksWrap : public Napi::ObjectWrap<SharedDisksWrap> {
 public:
  static Napi::Function Define(Napi::Env env) {
    return DefineClass(env, "SharedDisks",
                       {InstanceMethod<&SharedDisksWrap::Allow>("allow"),
                        InstanceMethod<&SharedDisksWrap::Follow>("follow"),
                        InstanceMethod<&SharedDisksWrap::Close>("close")});
  }

  explicit SharedDisksWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
    const auto given = info[0].As<Napi::Array>();
    std::vector<disk::SharedFile> files;
    for (uint32_t i = 0; i < given.Length(); i++) {
      const auto file = given.Get(i).As<Napi::Object>();
      files.push_back({file.Get("path").As<Napi::String>(), DiskSecretFrom(file.Get("secret"))});
    }
    const auto side = info[1].As<Napi::Object>();
    const auto number = [&side](const char* key) {
      return static_cast<uint64_t>(side.Get(key).As<Napi::Number>().Int64Value());
    };
    if (side.Has("timeoutMs")) {
      reader_ = std::make_shared<disk::SharedReader>(std::move(files), number("timeoutMs") * 1000);
    } else {
      index_ = std::make_shared<disk::SharedIndex>(std::move(files), number("indexBytesMax"));
    }
  }
  ~SharedDisksWrap() override { End(); }

  void ShareWith(ContentExchange* exchange, const TransferName& name) const {
    exchange->ShareStorage({name, index_, reader_});
  }

 private:
  void Allow(const Napi::CallbackInfo& info) {
    const auto given = info[0].As<Napi::Array>();
    std::vector<std::string> paths;
    for (uint32_t i = 0; i < given.Length(); i++) paths.push_back(given.Get(i).As<Napi::String>());
    if (reader_ != nullptr) reader_->Allow(paths);
  }

  void Follow(const Napi::CallbackInfo& info) {
    if (index_ != nullptr) index_->Follow(RegionWrap::From(info[0]).pages());
  }

  void Close(const Napi::CallbackInfo&) { End(); }

  void End() {
    if (index_ != nullptr) index_->Close();
    if (reader_ != nullptr) reader_->Close();
    index_.reset();
    reader_.reset();
  }

  std::shared_ptr<disk::SharedIndex> index_;
  std::shared_ptr<disk::SharedReader> reader_;
};

}  // namespace

void ShareStorage(ContentExchange* exchange, const TransferName& name, const Napi::Value& disks) {
  SharedDisksWrap::Unwrap(disks.As<Napi::Object>())->ShareWith(exchange, name);
}

void RegisterStorage(Napi::Env env, Napi::Object exports) {
  exports.Set("SharedDisks", SharedDisksWrap::Define(env));
}

}  // namespace dwcp
