// An RDMA queue pair that carries a stream's data instead of its TCP socket. This interface has no
// verbs types, so that the engine builds without the verbs headers and can say why RDMA is missing.
#pragma once
#include <sys/socket.h>
#include <sys/uio.h>

#include <array>
#include <cstdint>
#include <memory>
#include <string>

#include "engine/frame.h"
#include "engine/transfer/region_pin.h"

namespace dwcp {

class Engine;
class Stream;
struct Buffer;

// Whether a link's streams should use RDMA.
enum class RdmaMode : uint8_t {
  kOff,
  kPrefer,   // fall back to TCP if RDMA fails, and report why
  kRequire,  // close a stream that cannot use RDMA
};

struct RdmaCounters {
  uint64_t work_requests = 0, doorbells = 0, completions = 0, arrivals = 0;
  uint64_t written_bytes = 0, copied_bytes = 0;
  // The part of the totals above that was written zero-copy.
  uint64_t zero_copy_requests = 0, zero_copy_bytes = 0;

  void Add(const RdmaCounters& other) {
    work_requests += other.work_requests;
    doorbells += other.doorbells;
    completions += other.completions;
    arrivals += other.arrivals;
    written_bytes += other.written_bytes;
    copied_bytes += other.copied_bytes;
    zero_copy_requests += other.zero_copy_requests;
    zero_copy_bytes += other.zero_copy_bytes;
  }
};

constexpr size_t kRdmaTokenBytes = 16;
using RdmaToken = std::array<uint8_t, kRdmaTokenBytes>;

// The RDMA queue pair of one stream. It reports the result of its setup by calling
// Stream::RdmaConnected or RdmaFailed. After Start, it reports activity by calling Stream::OnRdma
// on the stream's I/O thread. The device touches none of our memory once this object is destroyed.
class RdmaPath {
 public:
  virtual ~RdmaPath() = default;
  // Call once both sides have agreed to use RDMA. The stream is notified of arrivals from then on.
  virtual void Start() = 0;
  // Post and PostCopy queue as many bytes as fit for sending, and return that count. Post does not
  // copy: read posted() after it, and leave the bytes unchanged until completed() reaches that
  // value.
  virtual size_t Post(Buffer* buffer, size_t offset) = 0;
  virtual size_t PostCopy(const uint8_t* bytes, size_t count) = 0;
  // A one-sided write from `offset` in a local region to the same place in the peer's window `to`.
  // The write keeps its order among earlier and later posts. Returns false if the send queue is
  // full.
  virtual bool Write(const RegionPin& from, uint64_t offset, uint32_t bytes,
                     const ZeroCopyGrant& to) = 0;
  // PinWindow registers pages for local reads (kRead) or remote writes (kGranted). That allocates
  // them, so call it without the engine's lock. On failure, it returns null and sets `why`.
  enum class PinUse { kRead, kGranted };
  virtual std::shared_ptr<RegionPin> PinWindow(std::shared_ptr<Region> region, Window window,
                                               PinUse use, std::string* why) = 0;
  virtual bool Flush(bool wants_completion) = 0;
  virtual uint64_t posted() const = 0;
  virtual uint64_t completed() const = 0;
  // Handles the device's completions. False once the path is lost.
  virtual bool Poll() = 0;
  virtual const std::string& why() const = 0;
  virtual size_t readable() const = 0;
  virtual size_t Read(const iovec* parts, int count) = 0;
  virtual RdmaCounters counters() const = 0;
};

// An engine's RDMA resources: one rdma_cm listener per local address, and one event channel.
class RdmaFabric {
 public:
  // On failure, returns null and sets `why`.
  static std::unique_ptr<RdmaFabric> Open(Engine* engine, std::string* why);
  virtual ~RdmaFabric() = default;
  // Expects an RDMA connection request with this token, for a stream that was accepted at `local`.
  // Returns the rdma_cm port. On failure, returns 0 and sets `why`.
  virtual uint16_t Await(Stream* stream, const RdmaToken& token, const sockaddr_storage& local,
                         std::string* why) = 0;
  // Starts the RDMA connection of an outgoing stream. On failure, returns null and sets `why`.
  virtual std::unique_ptr<RdmaPath> Call(Stream* stream, const RdmaToken& token,
                                         const sockaddr_storage& local,
                                         const sockaddr_storage& remote, uint16_t port,
                                         std::string* why) = 0;
  // Stops expecting a connection request for this stream.
  virtual void Forget(Stream* stream) = 0;
};

}  // namespace dwcp
