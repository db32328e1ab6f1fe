#include "binding/memory/digest_binding.h"

#include <memory>

#include "binding/memory/digest_key.h"
#include "binding/memory/page_set_wrap.h"
#include "binding/memory/region_wrap.h"
#include "binding/native_error.h"
#include "binding/own_thread.h"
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
  const auto runs = std::make_shared<DigestRuns>();
  RunOnOwnThread(
      "dwcp-digests", info[4], [scan = std::move(scan), runs] { *runs = ScanDigests(scan); },
      [runs](Napi::Env env) { return ToJavaScript(env, *runs); });
}

// JavaScript function readDigestTable(table, firstPage, pageCount).
Napi::Value ReadTable(const Napi::CallbackInfo& info) {
  const PageDigests& table = *info[0].As<Napi::External<PageDigests>>().Data();
  const PageRange range = RangeOf(info, table.size());
  const auto digest_of = [&](uint32_t at) { return table[range.first + at]; };
  return ToJavaScript(info.Env(), DigestRuns::Fold(range.count, digest_of));
}

// JavaScript function removeIntactPages(table, pages, key, done, region).
void RemoveIntactPagesOfRegion(const Napi::CallbackInfo& info) {
  const std::shared_ptr<Region> region = RegionWrap::From(info[4]).region();
  if (!region->mapped()) throw Napi::TypeError::New(info.Env(), "the region is not mapped");
  RemoveIntactPages(info, ReaderOf(region), region->page_count());
}

// JavaScript function probeProcessPage(pid, address).
void Probe(const Napi::CallbackInfo& info) {
  WithNativeErrors(info.Env(),
                   [&] { ProbeProcessPage(info[0].As<Napi::Number>(), AddressOf(info[1])); });
}

}  // namespace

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

void RemoveIntactPages(const Napi::CallbackInfo& info, PageReader read, uint64_t page_count) {
  const auto table =
      std::make_shared<PageDigests>(info[0].As<Napi::External<PageDigests>>().Data()->Share(false));
  const auto pages = std::make_shared<PageSet>(PageSetWrap::From(info[1]).set());
  if (table->size() != page_count || pages->page_count() != page_count) {
    throw Napi::RangeError::New(info.Env(), "the pages, their digests and the RAM differ in size");
  }
  const auto result =
      std::make_shared<Napi::ObjectReference>(Napi::Persistent(info[1].As<Napi::Object>()));
  RunOnOwnThread(
      "dwcp-read-back", info[3],
      [read = std::move(read), table, pages, digester = DigesterOf(info[2])] {
        *pages = FindChangedPages(read, *table, digester, *pages);
      },
      [pages, result](Napi::Env env) {
        PageSetWrap::From(result->Value()).set() = std::move(*pages);
        return env.Undefined();
      });
}

void RegisterDigests(Napi::Env env, Napi::Object exports) {
  exports.Set("removeIntactPages", Napi::Function::New<RemoveIntactPagesOfRegion>(env));
  exports.Set("scanDigests", Napi::Function::New<Scan>(env));
  exports.Set("readDigestTable", Napi::Function::New<ReadTable>(env));
  exports.Set("probeProcessPage", Napi::Function::New<Probe>(env));
}

}  // namespace dwcp
