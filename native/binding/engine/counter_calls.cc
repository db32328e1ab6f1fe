// The engine's calls that read counters. Those that change only under the lock are read in a Turn,
// because a ReadGuard would idle every I/O thread until the slowest is done.
#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include <algorithm>

#include "binding/engine/arguments.h"
#include "binding/engine/engine_wrap.h"

namespace dwcp {
namespace {

void Set(Napi::Object object, const char* name, uint64_t value) {
  object.Set(name, Napi::Number::New(object.Env(), static_cast<double>(value)));
}

// Returns the socket's actual TCP congestion control algorithm. It differs from the requested one
// if the kernel lacks that module.
std::string CongestionOf(int fd) {
  char name[16] = {};
  socklen_t size = sizeof name - 1;
  getsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, name, &size);
  return name;
}

Napi::Value CountersOf(Napi::Env env, Link* link) {
  if (link == nullptr) return env.Null();
  const struct LinkCounters& counters = link->counters();
  Napi::Object out = Napi::Object::New(env);
  Set(out, "streams", link->streams().size());
  Set(out, "wireBytesSent", counters.wire_bytes_sent);
  Set(out, "wireBytesReceived", counters.wire_bytes_received);
  Set(out, "chunksSent", counters.chunks_sent);
  Set(out, "chunksReinjected", counters.chunks_reinjected);
  Set(out, "chunksWritten", counters.chunks_written);
  Set(out, "chunksDuplicate", counters.chunks_duplicate);
  Set(out, "chunksCorrupt", counters.chunks_corrupt);
  Set(out, "keyBits", link->keys() == nullptr ? 0 : link->keys()->key_bytes * 8);
  Set(out, "framesForged", counters.frames_forged);
  Set(out, "framesReplayed", counters.frames_replayed);
  Set(out, "chunksReencrypted", counters.chunks_reencrypted);
  Set(out, "stagingBytes", link->pool().bytes());
  const RdmaCounters rdma = link->rdma_counters();
  Napi::Object counts = Napi::Object::New(env);
  Set(counts, "workRequests", rdma.work_requests);
  Set(counts, "doorbells", rdma.doorbells);
  Set(counts, "completions", rdma.completions);
  Set(counts, "arrivals", rdma.arrivals);
  Set(counts, "writtenBytes", rdma.written_bytes);
  Set(counts, "copiedBytes", rdma.copied_bytes);
  Set(counts, "streams", link->rdma_streams());
  Set(counts, "fallbacks", link->rdma_fallbacks());
  counts.Set("fallback", link->rdma_fallback());
  Set(counts, "directStreams", link->zero_copy_streams());
  Set(counts, "directRequests", rdma.zero_copy_requests);
  Set(counts, "directBytes", rdma.zero_copy_bytes);
  Set(counts, "directChunks", counters.zero_copy_chunks);
  Set(counts, "directLandedBytes", counters.zero_copy_written_bytes);
  Set(counts, "directRefusedPages", counters.zero_copy_refused_pages);
  Set(counts, "regionCopiedBytes", counters.region_copied_bytes);
  Set(counts, "pathsHeld", counters.paths_held);
  Set(counts, "pathsGone", counters.paths_gone);
  counts.Set("directFallback", link->zero_copy_fallback());
  out.Set("rdma", counts);
  return out;
}

}  // namespace

Napi::Value EngineWrap::LockHeldMs(const Napi::CallbackInfo& info) {
  return Napi::Number::New(info.Env(), static_cast<double>(engine_->lock_held_ns()) / 1e6);
}

Napi::Value EngineWrap::StreamInfo(const Napi::CallbackInfo& info) {
  Engine::Turn turn(engine_.get());
  Stream* stream = engine_->stream(Int(info, 0));
  if (stream == nullptr || stream->fd() < 0) return info.Env().Null();
  tcp_info tcp{};
  socklen_t size = sizeof tcp;
  if (getsockopt(stream->fd(), IPPROTO_TCP, TCP_INFO, &tcp, &size) < 0) return info.Env().Null();
  Napi::Object out = Napi::Object::New(info.Env());
  Set(out, "bytesSent", tcp.tcpi_bytes_sent);
  return out;
}

Napi::Value EngineWrap::LinkTuning(const Napi::CallbackInfo& info) {
  Engine::Turn turn(engine_.get());
  Link* link = engine_->link(Int(info, 0));
  if (link == nullptr) return info.Env().Null();
  const TuningProgress& progress = link->tuning_progress();
  uint64_t effective = 0;
  uint64_t effective_us = 0;
  for (const Stream* stream : link->streams()) {
    if (stream->tuning.number != progress.number()) continue;
    effective++;
    effective_us = std::max(effective_us, stream->tuning.effective_us);
  }
  Napi::Object out = Napi::Object::New(info.Env());
  Set(out, "chunkBytes", link->chunk_bytes());
  Set(out, "streams", link->streams().size());
  Set(out, "effectiveStreams", effective);
  Set(out, "effectiveUs", effective_us);
  Set(out, "stallUs", progress.stall_us());
  return out;
}

Napi::Value EngineWrap::PathFacts(const Napi::CallbackInfo& info) {
  Engine::Turn turn(engine_.get());
  Link* link = engine_->link(Int(info, 0));
  if (link == nullptr) return info.Env().Null();
  const struct PathFacts facts = link->Facts(ToUint64(info, 1));
  Napi::Object out = Napi::Object::New(info.Env());
  Set(out, "streams", facts.streams);
  Set(out, "rttUs", facts.rtt_us);
  Set(out, "rttMinUs", facts.rtt_min_us);
  Set(out, "rttVarUs", facts.rtt_var_us);
  Set(out, "segmentsSent", facts.segments_sent);
  Set(out, "segmentsResent", facts.segments_resent);
  Set(out, "busyUs", facts.busy_us);
  Set(out, "heldUs", facts.held_us);
  uint64_t acked_bytes = 0;
  for (const Stream* stream : link->streams()) acked_bytes += stream->acked_bytes;
  Set(out, "ackedBytes", acked_bytes);
  Set(out, "idlePulls", link->counters().idle_pulls);
  return out;
}

Napi::Value EngineWrap::LinkCounters(const Napi::CallbackInfo& info) {
  // Only RDMA's counters change outside the lock. Waiting for that would stop every I/O thread.
  {
    Engine::Turn turn(engine_.get());
    if (!engine_->uses_rdma()) return CountersOf(info.Env(), engine_->link(Int(info, 0)));
  }
  Engine::ReadGuard read_guard(engine_.get());
  return CountersOf(info.Env(), engine_->link(Int(info, 0)));
}

Napi::Value EngineWrap::LinkLanes(const Napi::CallbackInfo& info) {
  Engine::Turn turn(engine_.get());
  Link* link = engine_->link(Int(info, 0));
  if (link == nullptr) return info.Env().Null();
  Napi::Object out = Napi::Object::New(info.Env());
  Set(out, "idlePulls", link->counters().idle_pulls);
  Napi::Array lanes = Napi::Array::New(info.Env(), link->streams().size());
  uint32_t index = 0;
  for (const Stream* stream : link->streams()) {
    Napi::Object lane = Napi::Object::New(info.Env());
    Set(lane, "stream", stream->id());
    Set(lane, "ackedBytes", stream->acked_bytes);
    lane.Set("congestionControl", CongestionOf(stream->fd()));
    lanes.Set(index++, lane);
  }
  out.Set("lanes", lanes);
  return out;
}

Napi::Value EngineWrap::SendCounters(const Napi::CallbackInfo& info) {
  Engine::Turn turn(engine_.get());
  Sender* sender = engine_->sender(Int(info, 0));
  if (sender == nullptr) return info.Env().Null();
  const struct SendCounters counters = sender->counters();
  Napi::Object out = Napi::Object::New(info.Env());
  Set(out, "zeroPages", counters.zero_pages);
  Set(out, "duplicatePages", counters.duplicate_pages);
  Set(out, "deltaPages", counters.delta_pages);
  Set(out, "compressedPages", counters.compressed_pages);
  Set(out, "rawPages", counters.raw_pages);
  Set(out, "rawBytes", counters.raw_bytes);
  Set(out, "wireBytes", counters.wire_bytes);
  Set(out, "ackedBytes", counters.acked_bytes);
  Set(out, "pendingPages", counters.pending_pages);
  Set(out, "indexedBytes", counters.indexed_bytes);
  Set(out, "referencedBytes", counters.referenced_bytes);
  Set(out, "sharedBytes", counters.shared_bytes);
  Set(out, "localBytes", counters.local_bytes);
  Set(out, "compressedBytes", counters.compressed_bytes);
  return out;
}

Napi::Value EngineWrap::ReceiveCounters(const Napi::CallbackInfo& info) {
  Engine::Turn turn(engine_.get());
  Receiver* receiver = engine_->receiver(Int(info, 0));
  if (receiver == nullptr) return info.Env().Null();
  const struct ReceiveCounters counters = receiver->counters();
  Napi::Object out = Napi::Object::New(info.Env());
  Set(out, "writtenPages", counters.written_pages);
  Set(out, "stalePages", counters.stale_pages);
  Set(out, "writtenBytes", counters.written_bytes);
  Set(out, "refusedPages", counters.refused_pages);
  Set(out, "localBytes", counters.local_bytes);
  Set(out, "wireBytes", counters.wire_bytes);
  return out;
}

}  // namespace dwcp
