// Exposes the I/O-free classes of native/core/ to the simulator and to tests. They appear here in
// the same order as their declarations in src/native/core.ts.
#include <utility>

#include "binding/engine/core_wrap.h"
#include "binding/engine/engine_binding.h"
#include "core/held_paths.h"
#include "core/link_core.h"
#include "core/pacing.h"
#include "core/page_batches.h"
#include "core/refusal_log.h"
#include "core/replay_window.h"
#include "core/reuse.h"

namespace dwcp {
namespace {

using Numbers = std::vector<uint64_t>;

std::optional<Numbers> Acked(SendCore& core, Arguments args) {
  AckState ack;
  ack.cumulative = args[0];
  ack.credit_bytes = args[1];
  ack.word_count = kOutstandingMax / 64;
  for (const uint64_t seq : args.List<uint64_t>(2)) {
    const uint64_t bit = seq - ack.cumulative - 1;
    if (bit >= kOutstandingMax) return std::nullopt;
    ack.words[bit / 64] |= uint64_t{1} << (bit % 64);
  }
  Numbers released;
  if (!core.Acked(ack, [&](uint64_t seq) { released.push_back(seq); })) return std::nullopt;
  return released;
}

const char* Offered(ReceiveCore& core, Arguments args) {
  const Offer offer = core.Offered(args[0], args[1]);
  if (offer == Offer::kNew) return "new";
  return offer == Offer::kDuplicate ? "duplicate" : "impossible";
}

Napi::Value Ack(ReceiveCore& core, Arguments args) {
  AckState ack;
  core.Describe(&ack);
  Numbers written_seqs;
  for (uint32_t bit = 0; bit < ack.word_count * 64; bit++) {
    if ((ack.words[bit / 64] >> (bit % 64)) & 1) written_seqs.push_back(ack.cumulative + 1 + bit);
  }
  Napi::Object out = Napi::Object::New(args.info.Env());
  out.Set("cumulative", ack.cumulative);
  out.Set("creditBytes", ack.credit_bytes);
  out.Set("written", ToValue(out.Env(), written_seqs));
  return out;
}

// PageBatches plus the slices of pages from which chunks are being built. JavaScript finishes the
// newest first, so the slices can stay here and need no JavaScript wrapper.
struct SerialBatches : PageBatches {
  using PageBatches::PageBatches;
  std::vector<Slice> slices;
};

void AddBatch(SerialBatches& batches, Arguments args) {
  PageSet pages(batches.page_count());
  for (const uint64_t page : args.List<uint64_t>(0)) {
    DWCP_CHECK(page < pages.page_count(), "a page lies in its region");
    pages.Add(page);
  }
  batches.Add(pages, PageBatches::kNoSliceLimit, args[1]);
}

Numbers TakeSlice(SerialBatches& batches, Arguments args) {
  const auto& slice = batches.slices.emplace_back(batches.Take(args[0]));
  Numbers pages;
  for (uint64_t page = slice.first; page < slice.end; page = slice.After(page))
    pages.push_back(page);
  return pages;
}

void BuiltShare(SerialBatches& batches, Arguments args) {
  DWCP_CHECK(!batches.slices.empty(), "a taken slice is built only once");
  const auto slice = batches.slices.back();
  batches.slices.pop_back();
  batches.Built(slice, slice.end, args[0], args[1]);
}

std::optional<Numbers> Refused(SerialBatches& batches, Arguments args) {
  const auto pages = args.List<uint32_t>(1);
  Numbers new_refusals;
  const auto on_refusal = [&](uint32_t page) { new_refusals.push_back(page); };
  if (!batches.Refused(args[0], pages.data(), pages.size(), on_refusal)) return std::nullopt;
  return new_refusals;
}

Napi::Value TakeUnsent(RefusalLog& log, Arguments args) {
  if (!log.has_unsent()) return args.info.Env().Null();
  uint64_t first = 0;
  std::vector<uint32_t> pages(kRefusedBytesMax / sizeof(uint32_t));
  pages.resize(log.TakeUnsent(&first, pages.data()));
  Napi::Object out = Napi::Object::New(args.info.Env());
  out.Set("first", first);
  out.Set("pages", ToValue(out.Env(), pages));
  return out;
}

void ExportLinkSendCore(Napi::Object exports) {
  using W = CoreWrap<SendCore, 0>;
  const std::vector methods{
      W::Method("mayStage", [](auto& c, Arguments a) { return c.MayStage(a[0]); }),
      W::Method("reserve", [](auto& c, Arguments a) { return c.Reserve(a[0], a.Int(1)); }),
      W::Method("bind", [](auto& c, Arguments a) { c.Bind(a[0]); }),
      W::Method("built", [](auto& c, Arguments a) { c.Built(a[0], a[1]); }),
      W::Method("limitOutstanding", [](auto& c, Arguments a) { c.LimitOutstanding(a[0]); }),
      W::Method("pullReinjection",
                [](auto& c, Arguments a) { return c.PullReinjection(a.Int(0)); }),
      W::Method("streamDown", [](auto& c, Arguments a) { return c.StreamDown(a.Int(0)); }),
      W::Method("settled", [](auto& c, Arguments a) { return c.ReleaseHeldChunks(a.Int(0)); }),
      W::Method("holdsBack", [](auto& c, Arguments a) { return c.HasHeldChunks(a.Int(0)); }),
      W::Method("acked", Acked),
      W::Method("cumulative", [](auto& c, Arguments) { return c.cumulative(); }),
      W::Method("lastSeq", [](auto& c, Arguments) { return c.next() - 1; }),
  };
  W::Export(exports, "LinkSendCore", methods);
}

void ExportLinkReceiveCore(Napi::Object exports) {
  using W = CoreWrap<ReceiveCore, 0, 1>;
  const std::vector methods{
      W::Method("offered", Offered),
      W::Method("mayAdmit", [](auto& c, Arguments a) { return c.MayAdmit(a[0], a[1]); }),
      W::Method("admitPage", [](auto& c, Arguments a) { return c.AdmitPage(a[0], a[1]); }),
      W::Method("admitBlock", [](auto& c, Arguments a) { return c.AdmitBlock(a[0], a[1]); }),
      W::Method("markWritten", [](auto& c, Arguments a) { c.MarkWritten(a[0]); }),
      W::Method("holds", [](auto& c, Arguments a) { return c.Holds(a[0]); }),
      W::Method("ack", Ack),
  };
  W::Export(exports, "LinkReceiveCore", methods);
}

void ExportPageBatches(Napi::Object exports) {
  using W = CoreWrap<SerialBatches, 0>;
  const std::vector methods{
      W::Method("add", AddBatch),
      W::Method("hasWork", [](auto& c, Arguments) { return c.HasWork(); }),
      W::Method("take", TakeSlice),
      W::Method("isResend",
                [](auto& c, Arguments) { return !c.slices.empty() && c.slices.back().is_resend; }),
      W::Method("built", BuiltShare),
      W::Method("released", [](auto& c, Arguments a) { c.Released(a[0], a[1]); }),
      W::Method("takeWrittenChunks",
                [](auto& c, Arguments a) { return c.TakeCompletedBatches(a[0]); }),
      W::Method("pendingPages", [](auto& c, Arguments) { return c.pending_pages(); }),
      W::Method("mayName", [](auto& c, Arguments) { return c.MaySendRefusable(); }),
      W::Method("told",
                [](auto& c, Arguments a) { c.SetReportedRefusals(static_cast<uint16_t>(a[0])); }),
      W::Method("refused", Refused),
      W::Method("refusalsReceived", [](auto& c, Arguments) { return c.refusals_received(); }),
      W::Method("mayWriteZeroCopy", [](auto& c, Arguments) { return c.MayUseZeroCopy(); }),
      W::Method("beginZeroCopy", [](auto& c, Arguments) { c.BeginZeroCopy(); }),
      W::Method("endZeroCopy", [](auto& c, Arguments) { c.EndZeroCopy(); }),
  };
  W::Export(exports, "PageBatches", methods);
}

void ExportRefusalLog(Napi::Object exports) {
  using W = CoreWrap<RefusalLog>;
  const std::vector methods{
      W::Method("add", [](auto& c, Arguments a) { c.Add(static_cast<uint32_t>(a[0])); }),
      W::Method("total", [](auto& c, Arguments) { return c.total(); }),
      W::Method("hasUnconfirmed", [](auto& c, Arguments) { return c.has_unconfirmed(); }),
      W::Method("tell", TakeUnsent),
      W::Method("confirm", [](auto& c, Arguments a) { return c.Confirm(a[0]); }),
      W::Method("tick", [](auto& c, Arguments) { c.Tick(); }),
  };
  W::Export(exports, "RefusalLog", methods);
}

void ExportHeldPaths(Napi::Object exports) {
  using W = CoreWrap<HeldPaths<int>>;
  const std::vector methods{
      W::Method("hold", [](auto& c, Arguments a) { c.Hold(a.Int(0), a.Int(0)); }),
      W::Method("nextAsk", [](auto& c, Arguments a) { return c.NextQuery(a[0]); }),
      W::Method("gone", [](auto& c, Arguments a) { return c.ConfirmDestroyed(a.Int(0)); }),
  };
  W::Export(exports, "HeldPaths", methods);
}

void ExportSeenNonces(Napi::Object exports) {
  using W = CoreWrap<SeenNonces, 0>;
  const std::vector methods{
      W::Method("mark", [](auto& c, Arguments a) { return c.Mark(a.Int(0), a.Int(1), a[2]); }),
  };
  W::Export(exports, "SeenNonces", methods);
}

void ExportPacingBucket(Napi::Object exports) {
  using W = CoreWrap<PacingBucket>;
  const std::vector methods{
      W::Method("setRate", [](auto& c, Arguments a) { c.SetRate(a[0], a[1]); }),
      W::Method("waitUs", [](auto& c, Arguments a) { return c.WaitUs(a[0]); }),
      W::Method("take", [](auto& c, Arguments a) { c.Take(a[0]); }),
  };
  W::Export(exports, "PacingBucket", methods);
}

void ExportRule(Napi::Object exports, const char* name, bool (*rule)(Arguments)) {
  const auto call = [rule](const Napi::CallbackInfo& info) {
    return ToValue(info.Env(), rule({info}));
  };
  exports.Set(name, Napi::Function::New(exports.Env(), call, name));
}

}  // namespace

void RegisterCore(Napi::Object exports) {
  ExportLinkSendCore(exports);
  ExportLinkReceiveCore(exports);
  ExportPageBatches(exports);
  ExportRefusalLog(exports);
  ExportHeldPaths(exports);
  ExportSeenNonces(exports);
  ExportPacingBucket(exports);
  ExportRule(exports, "mayBase", [](Arguments a) { return MayUseAsBase(a[0], a[1]); });
  ExportRule(exports, "isReplay", [](Arguments a) { return IsReplay(a.Bool(0), a.Bool(1)); });
  ExportRule(exports, "isStaleCiphertext",
             [](Arguments a) { return NeedsReencryption(a[0], a[1], a[2]); });
}

}  // namespace dwcp
