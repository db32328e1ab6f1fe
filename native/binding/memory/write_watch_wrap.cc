#include "binding/memory/write_watch_wrap.h"

#include "binding/memory/page_set_wrap.h"
#include "binding/memory/region_wrap.h"
#include "binding/own_thread.h"

namespace dwcp {
namespace {

Napi::Value ToJavaScript(Napi::Env env, const WriteSample& sample) {
  Napi::Array windows = Napi::Array::New(env, sample.windows.size());
  for (uint32_t i = 0; i < sample.windows.size(); i++) {
    Napi::Object window = Napi::Object::New(env);
    window.Set("lengthUs", static_cast<double>(sample.windows[i].length.count()));
    window.Set("wireBytes", sample.windows[i].wire_bytes);
    windows.Set(i, window);
  }
  Napi::Object out = Napi::Object::New(env);
  out.Set("windows", windows);
  out.Set("rewrittenShare", sample.rewritten_share);
  return out;
}

PageSet FindHotPages(const Region& ram, const PageSet& pages, LookAhead* look_ahead) {
  PageSet hot(pages.page_count());
  const PageVisitor take = [&](uint64_t first, uint64_t count, const uint8_t* bytes) {
    for (uint64_t page = first; page < first + count; page++, bytes += kPageBytes) {
      if (look_ahead->Take(page, bytes) == LookAhead::Change::kMost) hot.Add(page);
    }
  };
  pages.ForEachRun(0, ram.page_count(), [&](uint64_t first, uint64_t count) {
    ram.VisitData(first, first + count, take);
  });
  // The link waits meanwhile, and zero pages would not count towards the look-ahead's own limit.
  while (look_ahead->Advance(pages.End() + LookAhead::kPagesMax)) continue;
  return hot;
}

}  // namespace

Napi::Function WriteWatchWrap::Define(Napi::Env env) {
  return DefineClass(env, "WriteWatch",
                     {InstanceMethod<&WriteWatchWrap::Sample>("sample"),
                      InstanceMethod<&WriteWatchWrap::RemoveHotPages>("removeHotPages"),
                      InstanceMethod<&WriteWatchWrap::Close>("close")});
}

WriteWatchWrap::WriteWatchWrap(const Napi::CallbackInfo& info)
    : ObjectWrap(info),
      ram_(RegionWrap::From(info[0]).pages()),
      sampler_(std::make_shared<WriteSampler>(ram_)),
      look_ahead_(std::make_shared<LookAhead>(ram_)) {}

// sample(done)
void WriteWatchWrap::Sample(const Napi::CallbackInfo& info) {
  if (ram_ == nullptr) throw Napi::Error::New(info.Env(), "the watch is closed");
  const auto sample = std::make_shared<WriteSample>();
  RunOnOwnThread(
      "dwcp-writes", info[0], [sampler = sampler_, sample] { *sample = sampler->Poll(); },
      [sample](Napi::Env env) { return ToJavaScript(env, *sample); });
}

// removeHotPages(pages, into, done)
void WriteWatchWrap::RemoveHotPages(const Napi::CallbackInfo& info) {
  if (ram_ == nullptr) throw Napi::Error::New(info.Env(), "the watch is closed");
  const auto found = std::make_shared<PageSet>(PageSetWrap::From(info[0]).set());
  const uint64_t page_count = ram_->page_count();
  if (found->page_count() != page_count ||
      PageSetWrap::From(info[1]).set().page_count() != page_count) {
    throw Napi::RangeError::New(info.Env(), "the pages and the RAM differ in size");
  }
  const auto keep = [](const Napi::Value& set) {
    return std::make_shared<Napi::ObjectReference>(Napi::Persistent(set.As<Napi::Object>()));
  };
  RunOnOwnThread(
      "dwcp-writes", info[2],
      [ram = ram_, look_ahead = look_ahead_, found] {
        *found = FindHotPages(*ram, *found, look_ahead.get());
      },
      [found, pages = keep(info[0]), into = keep(info[1])](Napi::Env env) {
        PageSetWrap::From(pages->Value()).set().Subtract(*found);
        PageSetWrap::From(into->Value()).set().Union(*found);
        return env.Undefined();
      });
}

void WriteWatchWrap::Close(const Napi::CallbackInfo&) {
  look_ahead_.reset();
  sampler_.reset();
  ram_.reset();
}

}  // namespace dwcp
