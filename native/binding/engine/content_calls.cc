// The calls of EngineWrap that tell a link where its peer may find pages without receiving them.
#include "binding/cache_wrap.h"
#include "binding/disk_binding.h"
#include "binding/engine/arguments.h"
#include "binding/engine/engine_wrap.h"
#include "binding/memory/region_wrap.h"
#include "binding/native_error.h"
#include "binding/storage_binding.h"

namespace dwcp {
namespace {

std::shared_ptr<const ContentKey> ContentKeyOf(const Napi::Value& value) {
  const auto secret = value.As<Napi::Uint8Array>();
  return WithNativeErrors(value.Env(), [&] {
    return std::make_shared<const ContentKey>(secret.Data(), secret.ByteLength());
  });
}

}  // namespace

void EngineWrap::ShareContent(const Napi::CallbackInfo& info) {
  std::shared_ptr<ContentStore> store = ContentCacheWrap::From(info[1]).store();
  Engine::Guard guard(engine_.get());
  Link* link = engine_->link(Int(info, 0));
  if (link != nullptr) link->content().Share(std::move(store));
}

// shareDisk(link, transferId, epoch, contents)
void EngineWrap::ShareDisk(const Napi::CallbackInfo& info) {
  const TransferName name{ToUint64(info, 1), info[2].As<Napi::Number>().Uint32Value()};
  Engine::Guard guard(engine_.get());
  if (Link* link = engine_->link(Int(info, 0))) dwcp::ShareDisk(&link->content(), name, info[3]);
}

// shareStorage(link, transferId, epoch, disks)
void EngineWrap::ShareStorage(const Napi::CallbackInfo& info) {
  const TransferName name{ToUint64(info, 1), info[2].As<Napi::Number>().Uint32Value()};
  Engine::Guard guard(engine_.get());
  if (Link* link = engine_->link(Int(info, 0))) dwcp::ShareStorage(&link->content(), name, info[3]);
}

// sharePages(link, transferId, key)
void EngineWrap::SharePages(const Napi::CallbackInfo& info) {
  const std::shared_ptr<const ContentKey> key = ContentKeyOf(info[2]);
  Engine::Guard guard(engine_.get());
  if (Link* link = engine_->link(Int(info, 0))) link->content().SharePages(ToUint64(info, 1), key);
}

// lendPages(link, transferId, key, memory)
void EngineWrap::LendPages(const Napi::CallbackInfo& info) {
  const std::shared_ptr<const ContentKey> key = ContentKeyOf(info[2]);
  const std::shared_ptr<Region> memory = RegionWrap::From(info[3]).pages();
  Engine::Guard guard(engine_.get());
  if (Link* link = engine_->link(Int(info, 0)))
    link->content().LendPages(ToUint64(info, 1), key, memory);
}

}  // namespace dwcp
