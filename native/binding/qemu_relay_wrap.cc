#include "binding/qemu_relay_wrap.h"

#include <string>

#include "binding/memory/digest_binding.h"
#include "binding/memory/digest_key.h"
#include "binding/memory/region_wrap.h"
#include "binding/native_error.h"

namespace dwcp {
namespace {

std::vector<std::string> StringsOf(const Napi::Value& value) {
  const auto array = value.As<Napi::Array>();
  std::vector<std::string> strings;
  for (uint32_t i = 0; i < array.Length(); i++) strings.push_back(array.Get(i).ToString());
  return strings;
}

std::optional<qemu::BlockChoice> BlockChoiceOf(const Napi::Value& value) {
  if (value.IsNull()) return std::nullopt;
  const auto choice = value.As<Napi::Object>();
  const int64_t bytes_min = choice.Get("blockBytesMin").As<Napi::Number>().Int64Value();
  return qemu::BlockChoice{static_cast<uint64_t>(bytes_min),
                           StringsOf(choice.Get("leadingRamBlocks"))};
}

qemu::RescannedBlocks RescannedBlocksOf(const Napi::Value& value) {
  if (value.IsUndefined()) return {};
  const auto rescan = value.As<Napi::Object>();
  qemu::RescannedBlocks rescanned{rescan.Get("pid").As<Napi::Number>().Int32Value(), {}};
  const auto blocks = rescan.Get("blocks").As<Napi::Array>();
  for (uint32_t i = 0; i < blocks.Length(); i++) {
    const auto block = blocks.Get(i).As<Napi::Object>();
    bool is_lossless = false;
    rescanned.addresses[block.Get("name").ToString()] =
        block.Get("address").As<Napi::BigInt>().Uint64Value(&is_lossless);
  }
  return rescanned;
}

qemu::MultifdOptions MultifdOptionsOf(const Napi::Value& value) {
  if (value.IsUndefined()) return {};
  const auto multifd = value.As<Napi::Object>();
  return {multifd.Get("channelCount").As<Napi::Number>().Uint32Value(),
          multifd.Get("pid").As<Napi::Number>().Int32Value()};
}

}  // namespace

Napi::Function QemuSourceWrap::Define(Napi::Env env) {
  return DefineClass(env, "QemuSource",
                     {InstanceMethod<&QemuSourceWrap::Pages>("pages"),
                      InstanceMethod<&QemuSourceWrap::ChannelBytes>("channelBytes"),
                      InstanceMethod<&QemuSourceWrap::Drain>("drain"),
                      InstanceMethod<&QemuSourceWrap::ReadToEnd>("readToEnd"),
                      InstanceMethod<&QemuSourceWrap::DeferHotPages>("deferHotPages"),
                      InstanceMethod<&QemuSourceWrap::Close>("close")});
}

QemuSourceWrap::QemuSourceWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
  const std::string listen_path = info[1].As<Napi::String>();
  const std::string control_path = info[2].As<Napi::String>();
  source_.Start(info[0], listen_path, control_path, BlockChoiceOf(info[3]),
                RescannedBlocksOf(info[4]), MultifdOptionsOf(info[5]));
}

void QemuSourceWrap::Close(const Napi::CallbackInfo&) { source_.Close(); }

Napi::Value QemuSourceWrap::Pages(const Napi::CallbackInfo& info) {
  const std::shared_ptr<PageQueue> queue = source_ ? source_->pages() : nullptr;
  if (queue == nullptr) return info.Env().Null();
  return RegionWrap::New(info.Env(), Region::Of(queue, queue->page_count() * kPageBytes));
}

Napi::Value QemuSourceWrap::ChannelBytes(const Napi::CallbackInfo& info) {
  return Napi::Number::New(info.Env(), source_ ? static_cast<double>(source_->channel_bytes()) : 0);
}

void QemuSourceWrap::Drain(const Napi::CallbackInfo&) {
  if (source_) source_->Drain();
}

void QemuSourceWrap::ReadToEnd(const Napi::CallbackInfo&) {
  if (source_) source_->ReadToEnd();
}

void QemuSourceWrap::DeferHotPages(const Napi::CallbackInfo& info) {
  if (source_) source_->DeferHotPages(RegionWrap::From(info[0]).pages());
}

Napi::Function QemuTargetWrap::Define(Napi::Env env) {
  return DefineClass(env, "QemuTarget",
                     {InstanceMethod<&QemuTargetWrap::Ram>("ram"),
                      InstanceMethod<&QemuTargetWrap::LastSequence>("lastSequence"),
                      InstanceMethod<&QemuTargetWrap::RemoveIntact>("removeIntactPages"),
                      InstanceMethod<&QemuTargetWrap::Finish>("finish"),
                      InstanceMethod<&QemuTargetWrap::Replace>("replace"),
                      InstanceMethod<&QemuTargetWrap::Fed>("fed"),
                      InstanceMethod<&QemuTargetWrap::Close>("close")});
}

QemuTargetWrap::QemuTargetWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
  const qemu::TargetOptions options{info[1].As<Napi::String>(),
                                    info[2].As<Napi::String>(),
                                    info[3].As<Napi::Number>().Int32Value(),
                                    static_cast<uint64_t>(info[4].As<Napi::Number>().Int64Value()),
                                    DigesterOf(info[5]),
                                    StringsOf(info[6])};
  target_.Start(info[0], options);
}

void QemuTargetWrap::Close(const Napi::CallbackInfo&) { target_.Close(); }

Napi::Value QemuTargetWrap::Ram(const Napi::CallbackInfo& info) {
  const qemu::TargetState state = target_ ? target_->state() : qemu::TargetState{};
  if (state.ram == nullptr) return info.Env().Null();
  Napi::Array ranges = Napi::Array::New(info.Env());
  for (const qemu::MappedBlock& block : state.ram->blocks()) {
    Napi::Object range = Napi::Object::New(info.Env());
    range.Set("address", Napi::BigInt::New(info.Env(), block.address));
    range.Set("sizeBytes", static_cast<double>(block.pages * kPageBytes));
    ranges.Set(ranges.Length(), range);
  }
  Napi::Object out = Napi::Object::New(info.Env());
  out.Set("region", RegionWrap::New(info.Env(), Region::Of(state.ram, state.ram->size_bytes())));
  out.Set("ranges", ranges);
  return out;
}

void QemuTargetWrap::RemoveIntact(const Napi::CallbackInfo& info) {
  const auto ram = target_ ? target_->state().ram : nullptr;
  if (ram == nullptr) throw Napi::TypeError::New(info.Env(), "QEMU's RAM is not open");
  RemoveIntactPages(
      info, [ram](const auto&... range) { ram->Visit(range...); }, ram->size_bytes() / kPageBytes);
}

Napi::Value QemuTargetWrap::LastSequence(const Napi::CallbackInfo& info) {
  const uint64_t sequence = target_ ? target_->state().last_sequence : 0;
  return Napi::Number::New(info.Env(), static_cast<double>(sequence));
}

void QemuTargetWrap::Finish(const Napi::CallbackInfo&) {
  if (target_) target_->Finish();
}

Napi::Value QemuTargetWrap::Fed(const Napi::CallbackInfo& info) {
  const PageDigests* digests = target_ ? target_->fed().digests() : nullptr;
  if (digests == nullptr) return info.Env().Null();
  return WrapDigestTable(info.Env(), digests->Share(true));
}

// replace(qemuPath, pid)
Napi::Value QemuTargetWrap::Replace(const Napi::CallbackInfo& info) {
  const std::string qemu_path = info[0].As<Napi::String>();
  const pid_t pid = info[1].As<Napi::Number>().Int32Value();
  return WithNativeErrors(info.Env(), [&]() -> Napi::Value {
    return Napi::Boolean::New(info.Env(), target_ && target_->Replace(qemu_path, pid));
  });
}

Napi::Function DeviceGateWrap::Define(Napi::Env env) {
  return DefineClass(env, "DeviceGate",
                     {InstanceMethod<&DeviceGateWrap::Open>("open"),
                      InstanceMethod<&DeviceGateWrap::Close>("close")});
}

DeviceGateWrap::DeviceGateWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
  const std::string listen_path = info[1].As<Napi::String>();
  const std::string onward_path = info[2].As<Napi::String>();
  gate_.Start(info[0], listen_path, onward_path, RescannedBlocksOf(info[3]));
}

void DeviceGateWrap::Open(const Napi::CallbackInfo&) {
  if (gate_) gate_->Open();
}

void DeviceGateWrap::Close(const Napi::CallbackInfo&) { gate_.Close(); }

}  // namespace dwcp
