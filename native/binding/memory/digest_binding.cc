#include "binding/memory/digest_binding.h"

#include <pthread.h>

#include <optional>
#include <thread>

#include "binding/memory/digest_key.h"
#include "binding/memory/region_wrap.h"
#include "binding/native_error.h"
#include "memory/digest_scan.h"

namespace dwcp {
namespace {

struct PageRange {
  uint64_t first;
  uint32_t count;
};

// Reads (firstPage, pageCount) from arguments 1 and 2.
PageRange RangeOf(const Napi::CallbackInfo& info, uint64_t pages_max) {
  const auto first = static_cast<uint64_t>(info[1].As<Napi::Number>().Int64Value());
  const auto count = static_cast<uint64_t>(info[2].As<Napi::Number>().Int64Value());
  if (first > pages_max || count > pages_max - first || count > UINT32_MAX) {
    throw Napi::RangeError::New(info.Env(), "pages outside of the region");
  }
  return {first, static_cast<uint32_t>(count)};
}

uint64_t AddressOf(const Napi::Value& value) {
  bool lossless = false;
  return value.As<Napi::BigInt>().Uint64Value(&lossless);
}

Napi::Value ToJavaScript(Napi::Env env, const DigestRuns& folded) {
  Napi::Uint32Array counts = Napi::Uint32Array::New(env, 2 * folded.runs.size());
  for (size_t i = 0; i < folded.runs.size(); i++) {
    counts[2 * i] = folded.runs[i].page_count;
    counts[2 * i + 1] = folded.runs[i].digest_count;
  }
  Napi::Object result = Napi::Object::New(env);
  result.Set("counts", counts);
  result.Set("digests",
             Napi::Buffer<PageDigest>::Copy(env, folded.digests.data(), folded.digests.size()));
  return result;
}

// A scan has a thread of its own. On libuv's pool, a few of them would hold up the writes of the
// log, and hanging storage would hold up a paused VM.
struct RunningScan {
  DigestScan scan;
  DigestRuns result;
  std::optional<std::system_error> error;
  std::thread thread;
};

void Start(Napi::Env env, DigestScan scan, const Napi::Function& done) {
  auto* running = new RunningScan{std::move(scan), {}, {}, {}};
  const auto answer = Napi::ThreadSafeFunction::New(env, done, "dwcp digests", 0, 1, [=](auto) {
    if (running->thread.joinable()) running->thread.join();
    delete running;
  });
  const auto work = [running, answer] {
    pthread_setname_np(pthread_self(), "dwcp-digests");
    try {
      running->result = ScanDigests(running->scan);
    } catch (const std::system_error& error) {
      running->error = error;
    }
    // Once the caller has the answer, its own reference to the region is the last.
    running->scan.region.reset();
    const napi_status status = answer.BlockingCall([running](Napi::Env env, Napi::Function done) {
      if (running->error) return (void)done.Call({NativeError(env, *running->error).Value()});
      done.Call({env.Null(), ToJavaScript(env, running->result)});
    });
    if (status == napi_ok) answer.Release();
  };
  try {
    running->thread = std::thread(work);
  } catch (const std::system_error& error) {
    answer.Release();
    throw NativeError(env, error);
  }
}

// JavaScript function scanDigests({region?, pid?, address?, marksDiscarded?}, firstPage, pageCount,
// key, done). DigestScan explains the fields.
void Scan(const Napi::CallbackInfo& info) {
  const auto memory = info[0].As<Napi::Object>();
  const Napi::Value mapped = memory.Get("region");
  const auto region = mapped.IsUndefined() ? nullptr : RegionWrap::From(mapped).region();
  const PageRange range = RangeOf(info, region ? region->page_count() : UINT64_MAX / kPageBytes);
  DigestScan scan{DigesterOf(info[3]), region};
  scan.marks_discarded = memory.Get("marksDiscarded").ToBoolean();
  if (region == nullptr || scan.marks_discarded) {
    scan.pid = memory.Get("pid").As<Napi::Number>();
    scan.address = AddressOf(memory.Get("address"));
  }
  scan.first_page = range.first;
  scan.page_count = range.count;
  Start(info.Env(), std::move(scan), info[4].As<Napi::Function>());
}

// JavaScript function readDigestTable(table, firstPage, pageCount).
Napi::Value ReadTable(const Napi::CallbackInfo& info) {
  const PageDigests& table = *info[0].As<Napi::External<PageDigests>>().Data();
  const PageRange range = RangeOf(info, table.size());
  const auto digest_of = [&](uint32_t at) { return table[range.first + at]; };
  return ToJavaScript(info.Env(), DigestRuns::Fold(range.count, digest_of));
}

// JavaScript function probeProcessPage(pid, address).
void Probe(const Napi::CallbackInfo& info) {
  WithNativeErrors(info.Env(),
                   [&] { ProbeProcessPage(info[0].As<Napi::Number>(), AddressOf(info[1])); });
}

}  // namespace

Napi::Value WrapDigestTable(Napi::Env env, PageDigests digests) {
  // Otherwise the garbage collector would see no reason to free a large table.
  const auto bytes = static_cast<int64_t>(digests.size() * sizeof(PageDigest));
  Napi::MemoryManagement::AdjustExternalMemory(env, bytes);
  return Napi::External<PageDigests>::New(
      env, new PageDigests(std::move(digests)), [bytes](Napi::Env env, PageDigests* table) {
        delete table;
        Napi::MemoryManagement::AdjustExternalMemory(env, -bytes);
      });
}

void RegisterDigests(Napi::Env env, Napi::Object exports) {
  exports.Set("scanDigests", Napi::Function::New<Scan>(env));
  exports.Set("readDigestTable", Napi::Function::New<ReadTable>(env));
  exports.Set("probeProcessPage", Napi::Function::New<Probe>(env));
}

}  // namespace dwcp
