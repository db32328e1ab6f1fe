#include <netinet/in.h>
#include <unistd.h>

#include <cstring>
#include <map>

#include "engine/engine.h"
#include "engine/stream/rdma_path.h"
#include "engine/stream/stream.h"
#include "rdma/byte_channel.h"

#if DWCP_HAS_VERBS
#include <sys/epoll.h>

namespace dwcp {
namespace {

constexpr int kResolveTimeoutMs = 2000;
constexpr int kCallsWaitingMax = 1024;

// The rdma_cm private data of a connection request: the stream's token and the caller's ring
// buffer.
struct Caller {
  RdmaToken token;
  RingGrant grant;
};
static_assert(sizeof(Caller) == 40, "rdma_cm private data is limited to 56 bytes");

uint16_t* PortOf(sockaddr_storage* address) {
  return address->ss_family == AF_INET6 ? &reinterpret_cast<sockaddr_in6*>(address)->sin6_port
                                        : &reinterpret_cast<sockaddr_in*>(address)->sin_port;
}

sockaddr_storage WithPort(const sockaddr_storage& address, uint16_t port) {
  sockaddr_storage out = address;
  *PortOf(&out) = htons(port);
  return out;
}

const sockaddr* Plain(const sockaddr_storage& address) {
  return reinterpret_cast<const sockaddr*>(&address);
}

// Polls a file descriptor that the RDMA library owns. It polls a duplicate, so that the library and
// this object can each close their own descriptor.
class ReadableWatch final : public Pollable {
 public:
  using Callback = void (*)(void* owner);
  ReadableWatch(Engine* engine, IoLoop* loop, int fd, void* owner, Callback on_readable)
      : Pollable(engine, loop), owner_(owner), on_readable_(on_readable) {
    Open(dup(fd), EPOLLIN);
  }
  void OnEvents(uint32_t) override { on_readable_(owner_); }
  void CloseDescriptor() { CloseFd(); }

 private:
  void* owner_;
  Callback on_readable_;
};

class RegisteredPin final : public RegionPin {
 public:
  RegisteredPin(std::shared_ptr<Region> region, Window window,
                std::shared_ptr<MemoryRegion> registered)
      : RegionPin(std::move(region), window),
        registered_(std::move(registered)),
        local_key_(registered_->local_key()),
        remote_key_(registered_->remote_key()) {}
  uint32_t local_key() const override { return local_key_; }
  uint32_t remote_key() const override { return remote_key_; }
  bool Revoke() override { return registered_->Revoke(); }

 private:
  std::shared_ptr<MemoryRegion> registered_;
  uint32_t local_key_, remote_key_;
};

class QueuePairPath final : public RdmaPath {
 public:
  QueuePairPath(Engine* engine, Stream* stream) : engine_(engine), stream_(stream) {}
  ~QueuePairPath() override {
    // Stop polling, but let the I/O loop free the epoll handler (`watch_`) later: an event in the
    // current epoll batch may still point to it.
    if (watch_ != nullptr) {
      watch_->CloseDescriptor();
      stream_->loop()->DeleteLater(std::move(watch_));
    }
    if (connection_ == nullptr) return;
    if (channel_ != nullptr) connection_->Disconnect();
    // Stop the connection's events from reaching this object. The connection may outlive it,
    // because registered memory keeps a reference to the connection.
    connection_->ClearOwner();
  }

  bool Dial(const std::shared_ptr<ConnectionEvents>& events, const RdmaToken& token,
            const sockaddr_storage& local, const sockaddr_storage& remote, std::string* why) {
    token_ = token;
    dials_ = true;
    connection_ = Connection::Create(events, this, why);
    if (connection_ == nullptr) return false;
    const sockaddr_storage source = WithPort(local, 0);
    const int result = connection_->ResolveAddress(Plain(source), Plain(remote), kResolveTimeoutMs);
    if (result == 0) return true;
    *why = std::string("no RDMA device reaches the peer: ") + std::strerror(-result);
    return false;
  }

  // Accepts a connection request that had a valid token. On failure, returns false and sets `why`.
  bool Answer(const std::shared_ptr<ConnectionEvents>& events, rdma_cm_id* caller,
              const RingGrant& peer, std::string* why) {
    connection_ = Connection::Adopt(events, caller, this);
    if (!MakeChannel(why)) return Reject();
    if (!channel_->Open(peer)) {
      *why = "the peer sent invalid RDMA ring buffer parameters";
      return Reject();
    }
    const RingGrant ours = channel_->grant();
    const int result = connection_->Accept(&ours, sizeof ours);
    if (result == 0) return true;
    *why = std::string("rdma_accept failed: ") + std::strerror(-result);
    return false;
  }

  // Handles an rdma_cm event. May destroy this object.
  void OnEvent(const ConnectionEvents& events, const ConnectionEvents::Event& event) {
    switch (event.type) {
      case RDMA_CM_EVENT_ADDR_RESOLVED:
        if (connection_->ResolveRoute(kResolveTimeoutMs) != 0)
          Fail("cannot resolve an RDMA route to the peer");
        return;
      case RDMA_CM_EVENT_ROUTE_RESOLVED: {
        std::string why;
        if (!MakeChannel(&why)) return Fail(why);
        const Caller call{token_, channel_->grant()};
        const int result = connection_->Connect(&call, sizeof call);
        if (result != 0) Fail(std::string("rdma_connect failed: ") + std::strerror(-result));
        return;
      }
      case RDMA_CM_EVENT_ESTABLISHED: {
        if (!dials_) return;
        RingGrant peer;
        if (event.data_bytes < sizeof peer)
          return Fail("the peer sent no RDMA ring buffer parameters");
        std::memcpy(&peer, event.data.data(), sizeof peer);
        if (!channel_->Open(peer)) return Fail("the peer sent invalid RDMA ring buffer parameters");
        stream_->RdmaConnected();
        return;
      }
      case RDMA_CM_EVENT_TIMEWAIT_EXIT:
      case RDMA_CM_EVENT_CONNECT_RESPONSE:
        return;
      default:
        Fail(std::string("rdma_cm reported ") + events.Name(event) + ", status " +
             std::to_string(event.status));
    }
  }

  void Start() override {
    watch_ = std::make_unique<ReadableWatch>(
        engine_, stream_->loop(), channel_->fd(), this,
        [](void* path) { static_cast<QueuePairPath*>(path)->stream_->OnRdma(); });
  }

  size_t Post(Buffer* buffer, size_t offset) override {
    iovec parts[Buffer::kIovecsMax];
    const int count = buffer->FillIovecs(offset, parts);
    // A buffer that cannot be pinned is copied through pinned memory.
    if (!Pin(buffer)) return PostCopy(static_cast<uint8_t*>(parts[0].iov_base), parts[0].iov_len);
    ByteChannel::Piece pieces[Buffer::kIovecsMax];
    for (int i = 0; i < count; i++) {
      const auto* start = static_cast<uint8_t*>(parts[i].iov_base);
      const bool is_payload =
          start >= buffer->payload && start < buffer->payload + buffer->capacity;
      pieces[i] = {start, parts[i].iov_len,
                   is_payload ? buffer->pins.payload_key : buffer->pins.meta_key};
    }
    return channel_->Post(pieces, count);
  }
  size_t PostCopy(const uint8_t* bytes, size_t count) override {
    return channel_->PostCopy(bytes, count);
  }
  bool Write(const RegionPin& from, uint64_t offset, uint32_t bytes,
             const ZeroCopyGrant& to) override {
    const ByteChannel::Piece piece{from.region().data() + offset, bytes, from.local_key()};
    const uint64_t in_window = offset - from.window().first_page * kPageBytes;
    return channel_->PostZeroCopy(piece, to.address + in_window, to.key);
  }
  std::shared_ptr<RegionPin> PinWindow(std::shared_ptr<Region> region, Window window, PinUse use,
                                       std::string* why) override {
    auto registered = MemoryRegion::Register(
        channel_->domain(), region->page(window.first_page), window.page_count * kPageBytes,
        use == PinUse::kGranted ? MemoryRegion::Use::kGranted : MemoryRegion::Use::kSource, why);
    if (registered == nullptr) return nullptr;
    return std::make_shared<RegisteredPin>(std::move(region), window, std::move(registered));
  }
  bool Flush(bool wants_completion) override { return channel_->Flush(wants_completion); }
  uint64_t posted() const override { return channel_->posted(); }
  uint64_t completed() const override { return channel_->completed(); }
  bool Poll() override { return channel_->Poll() && why_.empty(); }
  const std::string& why() const override { return why_.empty() ? channel_->why() : why_; }
  size_t readable() const override { return channel_->readable(); }
  size_t Read(const iovec* parts, int count) override { return channel_->Read(parts, count); }
  RdmaCounters counters() const override {
    RdmaCounters out;
    if (channel_ == nullptr) return out;
    const ByteChannelCounters& counters = channel_->counters();
    out.work_requests = counters.work_requests;
    out.doorbells = counters.doorbells;
    out.completions = counters.completions;
    out.arrivals = counters.arrivals;
    out.written_bytes = counters.written_bytes;
    out.copied_bytes = counters.copied_bytes;
    out.zero_copy_requests = counters.zero_copy_requests;
    out.zero_copy_bytes = counters.zero_copy_bytes;
    return out;
  }

 private:
  bool MakeChannel(std::string* why) {
    ByteChannelLimits limits;
    limits.ring_bytes = stream_->RdmaRingBytes();
    limits.group = stream_->RdmaGroup();
    channel_ = ByteChannel::Create(connection_, limits, why);
    return channel_ != nullptr;
  }

  bool Reject() {
    connection_->Reject();
    return false;
  }

  // Registers the buffer with the RDMA device. The pool reuses buffers, so the registration is kept
  // until the payload is freed.
  bool Pin(Buffer* buffer) {
    Buffer::Pins& pins = buffer->pins;
    if (pins.domain == channel_->domain().get()) return true;
    std::string why;
    const auto enroll = [&](void* start, size_t bytes) {
      return MemoryRegion::Register(channel_->domain(), start, bytes, MemoryRegion::Use::kSource,
                                    &why);
    };
    pins = Buffer::Pins{};
    const auto payload = enroll(buffer->payload, buffer->capacity);
    const auto meta = payload == nullptr ? nullptr : enroll(buffer, sizeof *buffer);
    if (meta == nullptr) {
      stream_->RecordRdmaFallback(why);
      return false;
    }
    pins = {payload, meta, channel_->domain().get(), payload->local_key(), meta->local_key()};
    return true;
  }

  void Fail(const std::string& why) {
    if (why_.empty()) why_ = why;
    stream_->RdmaFailed(why);
  }

  Engine* engine_;
  Stream* stream_;
  bool dials_ = false;
  RdmaToken token_{};
  std::shared_ptr<Connection> connection_;
  std::unique_ptr<ByteChannel> channel_;
  std::unique_ptr<ReadableWatch> watch_;
  std::string why_;
};

class CmFabric final : public RdmaFabric {
 public:
  CmFabric(Engine* engine, std::shared_ptr<ConnectionEvents> events)
      : engine_(engine), events_(std::move(events)) {
    watch_ = std::make_unique<ReadableWatch>(
        engine, engine->first_loop(), events_->fd(), this,
        [](void* fabric) { static_cast<CmFabric*>(fabric)->OnReadable(); });
  }

  uint16_t Await(Stream* stream, const RdmaToken& token, const sockaddr_storage& local,
                 std::string* why) override {
    if (waiting_.size() >= kCallsWaitingMax) {
      *why = "too many RDMA connections are being set up at once";
      return 0;
    }
    const sockaddr_storage address = WithPort(local, 0);
    const std::string key(reinterpret_cast<const char*>(&address), sizeof address);
    std::shared_ptr<Connection>& listener = listeners_[key];
    if (listener == nullptr) {
      auto made = Connection::Create(events_, nullptr, why);
      if (made == nullptr) return 0;
      const int result = made->Listen(Plain(address), kCallsWaitingMax);
      if (result != 0) {
        *why =
            std::string("no RDMA device has the address of this stream: ") + std::strerror(-result);
        return 0;
      }
      listener = std::move(made);
    }
    waiting_[token] = stream;
    return listener->port();
  }

  std::unique_ptr<RdmaPath> Call(Stream* stream, const RdmaToken& token,
                                 const sockaddr_storage& local, const sockaddr_storage& remote,
                                 uint16_t port, std::string* why) override {
    auto path = std::make_unique<QueuePairPath>(engine_, stream);
    if (!path->Dial(events_, token, local, WithPort(remote, port), why)) return nullptr;
    return path;
  }

  void Forget(Stream* stream) override {
    for (auto it = waiting_.begin(); it != waiting_.end();) {
      it = it->second == stream ? waiting_.erase(it) : std::next(it);
    }
  }

 private:
  void OnReadable() {
    ConnectionEvents::Event event;
    while (events_->Next(&event)) {
      if (event.type == RDMA_CM_EVENT_CONNECT_REQUEST) {
        OnCall(event);
      } else if (event.connection != nullptr && event.connection->owner() != nullptr) {
        static_cast<QueuePairPath*>(event.connection->owner())->OnEvent(*events_, event);
      } else if (event.type == RDMA_CM_EVENT_DEVICE_REMOVAL) {
        ForgetListener(event.connection);
      }
    }
  }

  // Removes a listener whose RDMA device was removed. If a device with the same address appears
  // later, it gets a new listener.
  void ForgetListener(const Connection* gone) {
    for (auto it = listeners_.begin(); it != listeners_.end();) {
      it = it->second.get() == gone ? listeners_.erase(it) : std::next(it);
    }
  }

  void OnCall(const ConnectionEvents::Event& event) {
    Caller call;
    std::memcpy(&call, event.data.data(), sizeof call);
    const auto known = event.data_bytes < sizeof call ? waiting_.end() : waiting_.find(call.token);
    if (known == waiting_.end()) {
      Connection::Adopt(events_, event.caller, nullptr)->Reject();
      return;
    }
    Stream* stream = known->second;
    waiting_.erase(known);
    auto path = std::make_unique<QueuePairPath>(engine_, stream);
    std::string why;
    // If accepting fails, the connecting peer sees a rejection, and tells us over the TCP socket
    // that it falls back to TCP.
    if (path->Answer(events_, event.caller, call.grant, &why)) {
      stream->RdmaAccepted(std::move(path));
    } else {
      stream->RecordRdmaFallback(why);
    }
  }

  Engine* engine_;
  std::shared_ptr<ConnectionEvents> events_;
  std::unique_ptr<ReadableWatch> watch_;
  std::map<std::string, std::shared_ptr<Connection>> listeners_;  // by address of this host
  std::map<RdmaToken, Stream*> waiting_;
};

}  // namespace

std::unique_ptr<RdmaFabric> RdmaFabric::Open(Engine* engine, std::string* why) {
  std::shared_ptr<ConnectionEvents> events = ConnectionEvents::Open(why);
  if (events == nullptr) return nullptr;
  return std::make_unique<CmFabric>(engine, std::move(events));
}

}  // namespace dwcp

#else

#include "rdma/device.h"

namespace dwcp {

std::unique_ptr<RdmaFabric> RdmaFabric::Open(Engine*, std::string* why) {
  ListRdmaPorts(why);
  return nullptr;
}

}  // namespace dwcp
#endif
