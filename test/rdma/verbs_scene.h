// Helpers for checks on two processes connected by queue pairs: connection setup, test data and
// timeouts. Any failed check exits with status 1.
#pragma once
#include <arpa/inet.h>
#include <poll.h>
#include <signal.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "rdma/byte_channel.h"

#if DWCP_HAS_VERBS
namespace dwcp {

constexpr int kTimeoutMs = 60000;

inline uint64_t NowMs() {
  timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return static_cast<uint64_t>(now.tv_sec) * 1000 + static_cast<uint64_t>(now.tv_nsec) / 1000000;
}

[[noreturn]] inline void Fail(const std::string& what) {
  std::fprintf(stderr, "verbs-check: FAILED: %s\n", what.c_str());
  std::exit(1);
}

inline void Check(bool holds, const std::string& what) {
  if (!holds) Fail(what);
}

inline bool Readable(int fd, int timeout_ms) {
  pollfd wanted{fd, POLLIN, 0};
  return poll(&wanted, 1, timeout_ms) > 0;
}

inline ConnectionEvents::Event Await(ConnectionEvents& events) {
  ConnectionEvents::Event event;
  const uint64_t end_ms = NowMs() + kTimeoutMs;
  while (!events.Next(&event)) {
    Check(NowMs() < end_ms, "rdma_cm said nothing in time");
    Readable(events.fd(), 1000);
  }
  return event;
}

inline ConnectionEvents::Event Await(ConnectionEvents& events, rdma_cm_event_type type) {
  const ConnectionEvents::Event event = Await(events);
  Check(event.type == type, std::string("rdma_cm said ") + events.Name(event) + ", status " +
                                std::to_string(event.status));
  return event;
}

struct End {
  std::shared_ptr<ConnectionEvents> events;
  std::shared_ptr<Connection> connection;
  std::unique_ptr<ByteChannel> channel;
};

struct Scenario {
  sockaddr_in address;
  ByteChannelLimits limits;
  int count = 1;
};

inline std::vector<End> Serve(const Scenario& scenario, int port_pipe) {
  std::string why;
  auto events = ConnectionEvents::Open(&why);
  Check(events != nullptr, why);
  auto listener = Connection::Create(events, nullptr, &why);
  Check(listener != nullptr, why);
  sockaddr_in address = scenario.address;
  const int result = listener->Listen(reinterpret_cast<sockaddr*>(&address), 1024);
  Check(result == 0, std::string("listen: ") + std::strerror(-result));
  const uint16_t port = listener->port();
  Check(write(port_pipe, &port, sizeof port) == sizeof port, "pipe");
  std::vector<End> ends;
  // The next connection request may arrive before the previous connection is established.
  for (int established = 0; established < scenario.count;) {
    const auto event = Await(*events);
    if (event.type == RDMA_CM_EVENT_ESTABLISHED) {
      established++;
      continue;
    }
    Check(event.type == RDMA_CM_EVENT_CONNECT_REQUEST,
          std::string("rdma_cm said ") + events->Name(event));
    End end{events, Connection::Adopt(events, event.caller, nullptr), nullptr};
    end.channel = ByteChannel::Create(end.connection, scenario.limits, &why);
    Check(end.channel != nullptr, why);
    RingGrant peer;
    Check(event.data_bytes >= sizeof peer, "no grant in the call");
    std::memcpy(&peer, event.data.data(), sizeof peer);
    Check(end.channel->Open(peer), "a grant without sense");
    const RingGrant ours = end.channel->grant();
    Check(end.connection->Accept(&ours, sizeof ours) == 0, "accept");
    ends.push_back(std::move(end));
  }
  return ends;
}

// `corrupt_grant` changes what the other side granted before it is used.
inline std::vector<End> Dial(const Scenario& scenario, uint16_t port,
                             const std::function<void(RingGrant*)>& corrupt_grant = nullptr) {
  std::string why;
  auto events = ConnectionEvents::Open(&why);
  Check(events != nullptr, why);
  std::vector<End> ends;
  while (static_cast<int>(ends.size()) < scenario.count) {
    End end{events, Connection::Create(events, nullptr, &why), nullptr};
    Check(end.connection != nullptr, why);
    sockaddr_in target = scenario.address;
    target.sin_port = htons(port);
    const int result =
        end.connection->ResolveAddress(nullptr, reinterpret_cast<sockaddr*>(&target), 5000);
    Check(result == 0, std::string("resolve: ") + std::strerror(-result));
    Await(*events, RDMA_CM_EVENT_ADDR_RESOLVED);
    Check(end.connection->ResolveRoute(5000) == 0, "route");
    Await(*events, RDMA_CM_EVENT_ROUTE_RESOLVED);
    end.channel = ByteChannel::Create(end.connection, scenario.limits, &why);
    Check(end.channel != nullptr, why);
    const RingGrant ours = end.channel->grant();
    Check(end.connection->Connect(&ours, sizeof ours) == 0, "connect");
    const auto answer = Await(*events, RDMA_CM_EVENT_ESTABLISHED);
    RingGrant peer;
    Check(answer.data_bytes >= sizeof peer, "no grant in the answer");
    std::memcpy(&peer, answer.data.data(), sizeof peer);
    if (corrupt_grant) corrupt_grant(&peer);
    Check(end.channel->Open(peer), "a grant without sense");
    ends.push_back(std::move(end));
  }
  return ends;
}

inline uint8_t PatternAt(uint64_t position) {
  return static_cast<uint8_t>((position * 0x9e3779b97f4a7c15u) >> 56);
}

// Sends and receives the given numbers of bytes on one channel, until both are done. Without a
// memory key, all source data is copied.
struct Exchange {
  uint64_t to_send, to_take;
  uint64_t sent = 0, taken = 0;
};

inline void Run(ByteChannel& channel, Exchange* exchange, const uint8_t* source,
                size_t source_bytes, uint32_t key) {
  std::vector<uint8_t> out(256 * 1024);
  const uint64_t end_ms = NowMs() + 4 * kTimeoutMs;
  // The NIC reads the source until the last write completes, so wait for that before the caller
  // frees it.
  uint64_t last_write = 0;
  while (exchange->sent < exchange->to_send || exchange->taken < exchange->to_take ||
         channel.completed() < last_write) {
    Check(NowMs() < end_ms, "the exchange has stalled");
    bool moved = false;
    while (exchange->sent < exchange->to_send) {
      // The source data repeats. Every third message is small and comes from unregistered memory.
      const size_t offset = exchange->sent % source_bytes;
      const size_t left =
          std::min<uint64_t>(source_bytes - offset, exchange->to_send - exchange->sent);
      size_t posted;
      if (key == 0 || exchange->sent % 3 == 1) {
        posted = channel.PostCopy(source + offset, std::min<size_t>(left, 1000));
      } else {
        const size_t half = left / 2;
        const ByteChannel::Piece pieces[2] = {{source + offset, half, key},
                                              {source + offset + half, left - half, key}};
        posted = channel.Post(pieces, 2);
      }
      if (posted == 0) break;
      exchange->sent += posted;
      last_write = channel.posted();
      moved = true;
    }
    Check(channel.Flush(exchange->sent == exchange->to_send), channel.why());
    if (!moved) Readable(channel.fd(), 1000);
    Check(channel.Poll(), channel.why());
    while (channel.readable() > 0) {
      const iovec part{out.data(), out.size()};
      const size_t got = channel.Read(&part, 1);
      for (size_t i = 0; i < got; i++) {
        if (out[i] != PatternAt((exchange->taken + i) % source_bytes)) Fail("other bytes arrived");
      }
      exchange->taken += got;
    }
  }
  Check(channel.Poll(), channel.why());
}

inline std::vector<uint8_t> Pattern(size_t bytes) {
  std::vector<uint8_t> pattern(bytes);
  for (size_t i = 0; i < bytes; i++) pattern[i] = PatternAt(i);
  return pattern;
}

constexpr size_t kSourceBytes = 1 << 20;

inline void ExchangeBytes(End& end, uint64_t to_send, uint64_t to_take) {
  std::vector<uint8_t> source = Pattern(kSourceBytes);
  std::string why;
  auto region = MemoryRegion::Register(end.channel->domain(), source.data(), source.size(),
                                       MemoryRegion::Use::kSource, &why);
  Check(region != nullptr, why);
  Exchange exchange{to_send, to_take};
  Run(*end.channel, &exchange, source.data(), source.size(), region->local_key());
}

// The same exchange without registering the source, so all data is copied through the channel's
// buffers.
inline void ExchangeByCopies(End& end, uint64_t to_send, uint64_t to_take) {
  std::vector<uint8_t> source = Pattern(kSourceBytes);
  Exchange exchange{to_send, to_take};
  Run(*end.channel, &exchange, source.data(), source.size(), 0);
}

// A server in a child process, which writes a byte to a pipe when it reaches an agreed point.
struct Peer {
  pid_t pid;
  int port_pipe, signal_pipe;
  uint16_t Port() const {
    uint16_t port = 0;
    Check(read(port_pipe, &port, sizeof port) == sizeof port, "the peer ended early");
    return port;
  }
  void AwaitSignal() const {
    char word;
    Check(read(signal_pipe, &word, 1) == 1, "the peer ended early");
  }
  void Kill() const {
    kill(pid, SIGKILL);
    waitpid(pid, nullptr, 0);
  }
  void AwaitEnd() const {
    int status = 0;
    waitpid(pid, &status, 0);
    Check(WIFEXITED(status) && WEXITSTATUS(status) == 0, "the peer failed");
  }
};

inline Peer Fork(const std::function<void(int port_pipe, int signal_pipe)>& server) {
  int port[2], word[2];
  Check(pipe(port) == 0 && pipe(word) == 0, "pipe");
  const pid_t pid = fork();
  if (pid == 0) {
    server(port[1], word[1]);
    std::fflush(nullptr);
    _exit(0);
  }
  close(port[1]);
  close(word[1]);
  return Peer{pid, port[0], word[0]};
}

inline void SendSignal(int signal_pipe) { Check(write(signal_pipe, "x", 1) == 1, "pipe"); }

inline void Report(const char* name, const std::string& what) {
  std::printf("ok %s: %s\n", name, what.c_str());
  std::fflush(stdout);
}

inline std::string Counts(const ByteChannelCounters& c) {
  return std::to_string(c.work_requests) + " work requests, " + std::to_string(c.doorbells) +
         " doorbells, " + std::to_string(c.completions) + " completions of sends, " +
         std::to_string(c.arrivals) + " arrivals, " + std::to_string(c.copied_bytes) + " of " +
         std::to_string(c.written_bytes) + " bytes copied";
}

// Polls until the channel fails. The peer may no longer exist.
inline void AwaitBroken(ByteChannel& channel) {
  const uint64_t end_ms = NowMs() + kTimeoutMs;
  while (channel.Poll()) {
    Check(NowMs() < end_ms, "the queue pair does not fail");
    Readable(channel.fd(), 100);
  }
}

}  // namespace dwcp
#endif
