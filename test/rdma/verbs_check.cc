// Tests real queue pairs between two processes, and how they fail. Needs an RDMA device with
// ADDRESS. Every check prints what it saw, and the first failure exits with status 1.
//
// verbs-check [ADDRESS [PAIRS [CHECK]]]
#include <sys/resource.h>

#include "rdma/device.h"
#include "verbs_scene.h"

#if DWCP_HAS_VERBS
using namespace dwcp;

namespace {

constexpr uid_t kNobody = 65534;

void BothWays(Scenario scenario, uint64_t bytes) {
  const Peer peer = Fork([&](int port_pipe, int signal_pipe) {
    std::vector<End> ends = Serve(scenario, port_pipe);
    ExchangeBytes(ends[0], bytes / 2, bytes);
    // The side that finishes first stays connected until the other has received everything.
    SendSignal(signal_pipe);
    Await(*ends[0].events, RDMA_CM_EVENT_DISCONNECTED);
    ends[0].connection->Disconnect();
    AwaitBroken(*ends[0].channel);
  });
  std::vector<End> ends = Dial(scenario, peer.Port());
  ExchangeBytes(ends[0], bytes, bytes / 2);
  const ByteChannelCounters counters = ends[0].channel->counters();
  Check(counters.completions * 2 <= counters.work_requests, "most work requests are signalled");
  Check(counters.doorbells <= counters.work_requests, "more doorbells than work");
  peer.AwaitSignal();
  ends[0].connection->Disconnect();
  AwaitBroken(*ends[0].channel);
  peer.AwaitEnd();
  Report("both ways", Counts(counters));
}

void ManyPairs(Scenario scenario, int count) {
  scenario.count = count;
  scenario.limits = {64 * 1024, 32, 16};
  const Peer peer = Fork([&](int port_pipe, int signal_pipe) {
    std::vector<End> ends = Serve(scenario, port_pipe);
    for (End& end : ends) ExchangeBytes(end, 0, 100000);
    SendSignal(signal_pipe);
    // Only rdma_cm reports that the other side has disconnected. The queue pair itself does not
    // notice.
    for (size_t i = 0; i < ends.size(); i++) Await(*ends[0].events, RDMA_CM_EVENT_DISCONNECTED);
  });
  std::vector<End> ends = Dial(scenario, peer.Port());
  for (End& end : ends) ExchangeBytes(end, 100000, 0);
  peer.AwaitSignal();
  for (End& end : ends) end.connection->Disconnect();
  peer.AwaitEnd();
  Report("many pairs", std::to_string(count) + " queue pairs carried 100000 bytes each");
}

void PeerKilled(Scenario scenario) {
  const Peer peer = Fork([&](int port_pipe, int signal_pipe) {
    std::vector<End> ends = Serve(scenario, port_pipe);
    SendSignal(signal_pipe);
    pause();
  });
  std::vector<End> ends = Dial(scenario, peer.Port());
  peer.AwaitSignal();
  peer.Kill();
  ByteChannel& channel = *ends[0].channel;
  const std::vector<uint8_t> bytes = Pattern(1000);
  channel.PostCopy(bytes.data(), bytes.size());
  channel.Flush(true);
  const uint64_t start_ms = NowMs();
  // The dead process's kernel reports the disconnect at once. The NIC notices only when its retries
  // run out, which also works if the whole host is gone.
  Await(*ends[0].events, RDMA_CM_EVENT_DISCONNECTED);
  const uint64_t noticed_ms = NowMs();
  AwaitBroken(channel);
  Check(channel.Abort() == 0, "work requests did not come back");
  Report("peer killed", "heard of after " + std::to_string(noticed_ms - start_ms) + " ms, after " +
                            std::to_string(NowMs() - start_ms) + " ms " + channel.why());
}

// The peer keeps the memory that it granted, and inspects it afterwards.
void Refused(Scenario scenario, const char* name,
             const std::function<void(RingGrant*)>& corrupt_grant) {
  const Peer peer = Fork([&](int port_pipe, int signal_pipe) {
    std::vector<End> ends = Serve(scenario, port_pipe);
    AwaitBroken(*ends[0].channel);
    Check(ends[0].channel->readable() == 0, "bytes arrived that nobody was granted");
    SendSignal(signal_pipe);
  });
  std::vector<End> ends = Dial(scenario, peer.Port(), corrupt_grant);
  ByteChannel& channel = *ends[0].channel;
  const std::vector<uint8_t> bytes = Pattern(1000);
  Check(channel.PostCopy(bytes.data(), bytes.size()) == bytes.size(), "no room");
  channel.Flush(true);
  AwaitBroken(channel);
  Check(channel.pair().state() == QueuePair::State::kError, "the queue pair is not in error");
  Check(channel.why().find("access") != std::string::npos, "another error: " + channel.why());
  ends[0].connection->Disconnect();
  peer.AwaitSignal();
  peer.AwaitEnd();
  Report(name, channel.why());
}

// The peer reads nothing, so the ring fills and sending stops. All outstanding work requests can
// then be flushed.
void Flushed(Scenario scenario) {
  const Peer peer = Fork([&](int port_pipe, int signal_pipe) {
    std::vector<End> ends = Serve(scenario, port_pipe);
    SendSignal(signal_pipe);
    pause();
  });
  std::vector<End> ends = Dial(scenario, peer.Port());
  peer.AwaitSignal();
  ByteChannel& channel = *ends[0].channel;
  std::vector<uint8_t> source = Pattern(kSourceBytes);
  std::string why;
  auto region = MemoryRegion::Register(channel.domain(), source.data(), source.size(),
                                       MemoryRegion::Use::kSource, &why);
  Check(region != nullptr, why);
  const ByteChannel::Piece piece{source.data(), source.size(), region->local_key()};
  uint64_t sent = 0;
  while (const size_t posted = channel.Post(&piece, 1)) sent += posted;
  Check(sent <= scenario.limits.ring_bytes, "more was sent than the ring holds");
  channel.Flush();
  // Abort at once, while the NIC is still working.
  Check(channel.Abort() == 0, "work requests did not come back");
  Check(channel.pair().state() == QueuePair::State::kError, "the queue pair is not in error");
  Check(channel.Post(&piece, 1) == 0, "a broken channel takes more");
  peer.Kill();
  Report("flush", std::to_string(sent) + " bytes under way, " +
                      std::to_string(channel.counters().flushed) + " work requests flushed");
}

// The owner revokes its memory, and the NIC refuses the peer's later writes.
void Revoked(Scenario scenario) {
  const Peer peer = Fork([&](int port_pipe, int signal_pipe) {
    std::vector<End> ends = Serve(scenario, port_pipe);
    ends[0].channel.reset();
    SendSignal(signal_pipe);
    pause();
  });
  std::vector<End> ends = Dial(scenario, peer.Port());
  peer.AwaitSignal();
  ByteChannel& channel = *ends[0].channel;
  const std::vector<uint8_t> bytes = Pattern(1000);
  channel.PostCopy(bytes.data(), bytes.size());
  channel.Flush(true);
  AwaitBroken(channel);
  peer.Kill();
  Report("revoked", channel.why());
}

// The peer consumes nothing, and has posted fewer receives than it announced.
void NotReady(Scenario scenario) {
  scenario.limits.receives = RingGrant::kReceivesMin;
  const Peer peer = Fork([&](int port_pipe, int signal_pipe) {
    std::vector<End> ends = Serve(scenario, port_pipe);
    SendSignal(signal_pipe);
    pause();
  });
  std::vector<End> ends = Dial(scenario, peer.Port(),
                               [](RingGrant* grant) { grant->receives = RingGrant::kReceivesMax; });
  peer.AwaitSignal();
  ByteChannel& channel = *ends[0].channel;
  const std::vector<uint8_t> bytes = Pattern(1000);
  for (uint32_t sent = 0; sent <= scenario.limits.receives; sent++) {
    Check(channel.PostCopy(bytes.data(), bytes.size()) == bytes.size(), "no room");
  }
  channel.Flush(true);
  AwaitBroken(channel);
  Check(channel.why().find("RNR") != std::string::npos, "another error: " + channel.why());
  peer.Kill();
  Report("not ready", channel.why());
}

// After a region's key is revoked, no more writes reach it, although the queue pair stays
// connected.
void KeyRevoked(Scenario scenario) {
  constexpr uint8_t kBefore = 7;
  struct Granted {
    uint64_t address;
    uint32_t key;
  };
  int grants[2], revoked[2];
  Check(pipe(grants) == 0 && pipe(revoked) == 0, "pipe");
  const Peer peer = Fork([&](int port_pipe, int signal_pipe) {
    std::vector<End> ends = Serve(scenario, port_pipe);
    std::vector<uint8_t> memory(1 << 20, kBefore);
    std::string why;
    auto region = MemoryRegion::Register(ends[0].channel->domain(), memory.data(), memory.size(),
                                         MemoryRegion::Use::kGranted, &why);
    Check(region != nullptr, why);
    const Granted granted{region->address(), region->remote_key()};
    Check(write(grants[1], &granted, sizeof granted) == sizeof granted, "pipe");
    // Wait for the last byte, or the key would be revoked in the middle of a write.
    while (memory[4095] == kBefore) Check(ends[0].channel->Poll(), ends[0].channel->why());
    Check(region->Revoke(), "the device keeps the key");
    std::fill(memory.begin(), memory.end(), kBefore);
    SendSignal(revoked[1]);
    AwaitBroken(*ends[0].channel);
    Check(std::count(memory.begin(), memory.end(), kBefore) == 1 << 20,
          "it was written all the same");
    SendSignal(signal_pipe);
  });
  std::vector<End> ends = Dial(scenario, peer.Port());
  ByteChannel& channel = *ends[0].channel;
  std::vector<uint8_t> page = Pattern(4096);
  std::string why;
  auto region = MemoryRegion::Register(channel.domain(), page.data(), page.size(),
                                       MemoryRegion::Use::kSource, &why);
  Check(region != nullptr, why);
  Granted granted;
  Check(read(grants[0], &granted, sizeof granted) == sizeof granted, "the peer ended early");
  const ByteChannel::Piece piece{page.data(), page.size(), region->local_key()};
  const auto write_page = [&] {
    Check(channel.PostZeroCopy(piece, granted.address, granted.key), "no room");
    channel.Flush(true);
  };
  write_page();
  char word;
  Check(read(revoked[0], &word, 1) == 1, "the peer ended early");
  Check(channel.Poll(), channel.why());
  write_page();
  AwaitBroken(channel);
  Check(channel.why().find("access") != std::string::npos, "another error: " + channel.why());
  ends[0].connection->Disconnect();
  peer.AwaitSignal();
  peer.AwaitEnd();
  Report("key revoked", channel.why());
}

// Acts like an unprivileged agent that may lock only `bytes` of memory.
void LockAtMost(size_t bytes) {
  const rlimit limit{bytes, bytes};
  Check(setrlimit(RLIMIT_MEMLOCK, &limit) == 0, "setrlimit");
  Check(setresuid(kNobody, kNobody, kNobody) == 0, "this check is for root");
}

void CheckLowMemlockLimit(const Scenario& scenario) {
  LockAtMost(1 << 20);
  const Peer peer = Fork([&](int port_pipe, int) {
    std::vector<End> ends = Serve(scenario, port_pipe);
    ExchangeByCopies(ends[0], 0, 4 << 20);
    Await(*ends[0].events, RDMA_CM_EVENT_DISCONNECTED);
  });
  std::vector<End> ends = Dial(scenario, peer.Port());
  const uint32_t ring_bytes = ends[0].channel->grant().ring_bytes;
  Check(ring_bytes < scenario.limits.ring_bytes, "more is pinned than may be");
  ExchangeByCopies(ends[0], 4 << 20, 0);
  ends[0].connection->Disconnect();
  peer.AwaitEnd();
  Report("little to lock", "a ring of " + std::to_string(ring_bytes / 1024) + " KiB");
}

void NothingToLock(const Scenario& scenario) {
  LockAtMost(4096);
  std::string why;
  const auto events = ConnectionEvents::Open(&why);
  Check(events != nullptr, why);
  const auto connection = Connection::Create(events, nullptr, &why);
  sockaddr_in address = scenario.address;
  Check(connection->Listen(reinterpret_cast<sockaddr*>(&address), 1) == 0, "listen");
  Check(ByteChannel::Create(connection, scenario.limits, &why) == nullptr,
        "it was pinned all the same");
  Check(why.find("RLIMIT_MEMLOCK") != std::string::npos, "no reason: " + why);
  Report("nothing to lock", why);
}

void Budget() {
  PinBudget& budget = PinBudget::Process();
  Check(budget.pinned_bytes() == 0, "something is still pinned");
  Report("budget", "nothing stays pinned");
}

}  // namespace

int main(int argc, char** argv) {
  std::string address = argc > 1 ? argv[1] : "";
  const int pairs = argc > 2 ? std::atoi(argv[2]) : 32;
  const std::string only = argc > 3 ? argv[3] : "";
  if (address.empty()) {
    // Use a child process, so that the parent has not touched libibverbs when it forks later.
    int found[2];
    Check(pipe(found) == 0, "pipe");
    if (fork() == 0) {
      std::string why;
      for (const RdmaPort& port : ListRdmaPorts(&why)) {
        for (const std::string& each : port.addresses) {
          if (each.find('.') == std::string::npos) continue;
          _exit(write(found[1], each.data(), each.size()) > 0 ? 0 : 1);
        }
      }
      std::fprintf(stderr, "verbs-check: %s\n", why.c_str());
      _exit(1);
    }
    close(found[1]);
    char text[64] = {};
    Check(read(found[0], text, sizeof text - 1) > 0, "no RDMA device with an IPv4 address");
    address = text;
  }
  Scenario scenario{};
  scenario.address.sin_family = AF_INET;
  Check(inet_pton(AF_INET, address.c_str(), &scenario.address.sin_addr) == 1,
        "not an IPv4 address");
  const auto run_in_child = [](const std::function<void()>& check) {
    const pid_t pid = fork();
    if (pid == 0) {
      check();
      std::fflush(nullptr);
      _exit(0);
    }
    int status = 0;
    waitpid(pid, &status, 0);
    if (!WIFEXITED(status) || WEXITSTATUS(status) != 0) std::exit(1);
  };
  const std::pair<std::string, std::function<void()>> checks[] = {
      {"both ways",
       [&] {
         BothWays(scenario, 24 << 20);
         Budget();
       }},
      {"many pairs", [&] { ManyPairs(scenario, pairs); }},
      {"peer killed", [&] { PeerKilled(scenario); }},
      {"wrong key",
       [&] { Refused(scenario, "wrong key", [](RingGrant* grant) { grant->key ^= 0x100; }); }},
      {"beyond the ring",
       [&] {
         Refused(scenario, "beyond the ring",
                 [](RingGrant* grant) { grant->address += grant->ring_bytes; });
       }},
      {"flush", [&] { Flushed(scenario); }},
      {"revoked", [&] { Revoked(scenario); }},
      {"not ready", [&] { NotReady(scenario); }},
      {"key revoked", [&] { KeyRevoked(scenario); }},
      {"little to lock", [&] { CheckLowMemlockLimit(scenario); }},
      {"nothing to lock", [&] { NothingToLock(scenario); }},
  };
  for (const auto& [name, check] : checks) {
    if (only.empty() || only == name) run_in_child(check);
  }
  std::printf("verbs-check: all passed on %s\n", address.c_str());
  return 0;
}

#else

int main() {
  std::string why;
  dwcp::ListRdmaPorts(&why);
  std::fprintf(stderr, "verbs-check: %s\n", why.c_str());
  return 1;
}
#endif
