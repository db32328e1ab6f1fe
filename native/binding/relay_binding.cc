// The JavaScript wrappers of a relay's transcoders and of their shared page cache.
#include "binding/relay_binding.h"

#include "binding/native_error.h"
#include "relay/pump.h"

namespace dwcp {
namespace {

class PageCacheWrap : public Napi::ObjectWrap<PageCacheWrap> {
 public:
  static Napi::Function Define(Napi::Env env) {
    return DefineClass(env, "PageCache", {InstanceMethod<&PageCacheWrap::Close>("close")});
  }

  // The JavaScript constructor PageCache(directory, bytesMax): opens a page cache on disk.
  explicit PageCacheWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
    cache = WithNativeErrors(info.Env(), [&] {
      return std::make_shared<relay::StoredPageCache>(info[0].As<Napi::String>().Utf8Value(),
                                                      info[1].As<Napi::Number>().Int64Value());
    });
  }

  std::shared_ptr<relay::PageCache> cache;

 private:
  void Close(const Napi::CallbackInfo&) { cache.reset(); }
};

class TranscoderWrap : public Napi::ObjectWrap<TranscoderWrap> {
 public:
  static Napi::Function Define(Napi::Env env) {
    return DefineClass(env, "Transcoder",
                       {InstanceMethod<&TranscoderWrap::Counters>("counters"),
                        InstanceMethod<&TranscoderWrap::Close>("close")});
  }

  // The JavaScript constructor Transcoder(readFd, writeFd, cache or null, onBroken): starts a
  // thread that compresses and deduplicates a local program's connection.
  explicit TranscoderWrap(const Napi::CallbackInfo& info) : ObjectWrap(info) {
    const int read_fd = info[0].As<Napi::Number>(), write_fd = info[1].As<Napi::Number>();
    const auto cache =
        info[2].IsNull() ? nullptr : PageCacheWrap::Unwrap(info[2].As<Napi::Object>())->cache;
    // The finalizer stops the pump's thread, also when Node exits, because that thread calls
    // `notify_`.
    notify_ = Napi::ThreadSafeFunction::New(info.Env(), info[3].As<Napi::Function>(), "dwcp relay",
                                            0, 1, [pump = pump_](Napi::Env) { pump->reset(); });
    notify_.Unref(info.Env());
    const auto on_broken = [notify = notify_](const std::string& reason) {
      notify.NonBlockingCall([reason](Napi::Env env, Napi::Function listener) {
        listener.Call({Napi::String::New(env, reason)});
      });
    };
    try {
      pump_->emplace(read_fd, write_fd, cache, on_broken);
    } catch (const std::system_error& error) {
      notify_.Release();
      throw NativeError(info.Env(), error);
    }
    info.This().As<Napi::Object>().Set("fd", pump_->value().carried_fd());
  }

 private:
  Napi::Value Counters(const Napi::CallbackInfo& info) {
    static constexpr const char* kStages[] = {"silent", "handshake", "disk", "stream"};
    if (!pump_->has_value()) throw Napi::TypeError::New(info.Env(), "the transcoder was closed");
    const relay::PumpCounters counters = pump_->value().counters();
    Napi::Object out = Napi::Object::New(info.Env());
    out.Set("stage", kStages[static_cast<size_t>(counters.stage)]);
    out.Set("sentBytes", counters.read_bytes);
    out.Set("receivedBytes", counters.written_bytes);
    out.Set("zeroPages", counters.savings.zero_pages);
    out.Set("knownPages", counters.savings.known_pages);
    out.Set("unchangedPages", counters.savings.unchanged_pages);
    out.Set("earlyWrites", counters.savings.early_writes);
    return out;
  }

  void Close(const Napi::CallbackInfo&) {
    if (!pump_->has_value()) return;
    pump_->reset();
    notify_.Release();
  }

  using Slot = std::optional<relay::Pump>;
  std::shared_ptr<Slot> pump_ = std::make_shared<Slot>();
  Napi::ThreadSafeFunction notify_;
};

Napi::Value SocketPair(const Napi::CallbackInfo& info) {
  const auto pair = WithNativeErrors(info.Env(), [] { return relay::SocketPair(); });
  Napi::Array out = Napi::Array::New(info.Env());
  for (uint32_t end = 0; end < pair.size(); end++) out.Set(end, pair[end]);
  return out;
}

}  // namespace

void RegisterRelay(Napi::Env env, Napi::Object exports) {
  exports.Set("socketPair", Napi::Function::New(env, SocketPair));
  exports.Set("PageCache", PageCacheWrap::Define(env));
  exports.Set("Transcoder", TranscoderWrap::Define(env));
}

}  // namespace dwcp
