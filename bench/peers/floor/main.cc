// The floor's command line, and what its two processes share. See floor.h.
//
//   floor send|receive ADDRESS PORT RAM_BYTES DOWNTIME_MS STREAM_PATH QEMU_PORT [COST...]
#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>
#include <future>
#include <iostream>
#include <string_view>
#include <thread>

#include "floor.h"

namespace dwcp::floor {

std::vector<iovec> FrameHeader::RunsIn(uint8_t* ram) const {
  std::vector<iovec> runs;
  for (size_t i = 0; i < count; i++) {
    if (i > 0 && pages[i] == pages[i - 1] + 1) {
      runs.back().iov_len += kPageBytes;
    } else {
      runs.push_back({ram + pages[i] * kPageBytes, kPageBytes});
    }
  }
  return runs;
}

void Check(bool ok, const char* what) {
  if (!ok) perror(what), _exit(1);
}

void WriteLine(const std::string& line) { std::cout << line << std::endl; }

uint64_t ReadNumber() {
  uint64_t number = 0;
  if (!(std::cin >> number)) _exit(1);  // The driver is gone.
  return number;
}

void RunAll(unsigned count, const std::function<void(unsigned)>& work) {
  std::vector<std::future<void>> ends;
  for (unsigned i = 0; i < count; i++) {
    std::packaged_task<void(unsigned)> task(work);
    ends.push_back(task.get_future());
    // The thread stays, so that the driver can read its processor time.
    std::thread([i, task = std::move(task)]() mutable { task(i), pause(); }).detach();
  }
  for (std::future<void>& end : ends) end.get();
}

int TunedSocket() {
  const int fd = socket(AF_INET, SOCK_STREAM, 0), on = 1;
  Check(fd >= 0, "socket");
  // BBR, where it is the default, paces packets with timers that cost processor time.
  setsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, "cubic", strlen("cubic"));
  setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  for (const int option : {SO_SNDBUFFORCE, SO_RCVBUFFORCE})
    Check(setsockopt(fd, SOL_SOCKET, option, &kSocketBytes, sizeof kSocketBytes) == 0, "buffer");
  return fd;
}

void WriteAll(int fd, const void* bytes, size_t count, int flags) {
  for (size_t at = 0; at < count;) {
    const ssize_t sent = send(fd, static_cast<const char*>(bytes) + at, count - at, flags);
    Check(sent > 0, "send");
    at += sent;
  }
}

size_t ReadAll(int fd, void* bytes, size_t count) {
  size_t at = 0;
  for (ssize_t got = 1; got > 0 && at < count; at += got) {
    got = recv(fd, static_cast<char*>(bytes) + at, count - at, MSG_WAITALL);
    Check(got >= 0, "recv");
  }
  return at;
}

void Advance(std::vector<iovec>* runs, size_t count) {
  auto run = runs->begin();
  for (; run != runs->end() && count >= run->iov_len; ++run) count -= run->iov_len;
  if (count > 0) *run = {static_cast<char*>(run->iov_base) + count, run->iov_len - count};
  runs->erase(runs->begin(), run);
}

uint8_t* Buffer(size_t bytes) {
  constexpr size_t kHugePageBytes = 2 << 20;
  bytes = (bytes + kHugePageBytes - 1) / kHugePageBytes * kHugePageBytes;
  void* buffer = aligned_alloc(kHugePageBytes, bytes);
  Check(buffer != nullptr, "aligned_alloc");
  madvise(buffer, bytes, MADV_HUGEPAGE);
  return static_cast<uint8_t*>(memset(buffer, 1, bytes));
}

std::shared_ptr<Region> MapFile(const std::string& path, size_t bytes) {
  const int fd = open(path.c_str(), O_RDWR);
  Check(fd >= 0, path.c_str());
  return Region::Map(fd, bytes, 0);
}

CipherKey FixedKey() {
  CipherKey key;
  key.size = 16;
  return key;
}

PageDigester FixedDigester() { return PageDigester::Keyed(FixedKey().bytes.data()); }

Ram ReadRamLocation() {
  return {static_cast<pid_t>(ReadNumber()), reinterpret_cast<uint8_t*>(ReadNumber())};
}

std::string Summary(const std::vector<PageDigest>& digests) {
  const auto* bytes = reinterpret_cast<const char*>(digests.data());
  return std::to_string(std::hash<std::string_view>{}({bytes, digests.size() * sizeof digests[0]}));
}

}  // namespace dwcp::floor

int main(int argc, char** argv) {
  using namespace dwcp::floor;
  const std::vector<std::string> args(argv + 1, argv + argc);
  errno = EINVAL;
  Check(args.size() >= 7, "usage");
  const auto at_port = [&](const std::string& port) {
    return sockaddr_in{AF_INET, htons(std::stoi(port)), {inet_addr(args[1].c_str())}, {}};
  };
  const auto has = [&](const char* cost) {
    return std::count(args.begin() + 7, args.end(), cost) > 0;
  };
  Plan plan{};
  plan.receiver = at_port(args[2]);
  plan.ram_bytes = std::stoull(args[3]);
  plan.downtime_seconds = std::stod(args[4]) / 1000;
  plan.threads = std::clamp(std::thread::hardware_concurrency(), 1u, 8u);
  plan.stream_path = args[5];
  plan.destination_qemu = at_port(args[6]);
  plan.compresses = has("compression");
  plan.hashes = has("hash");
  plan.encrypts = has("encryption");
  plan.tracks = has("guest");
  plan.resumes_first = has("switchover");
  args[0] == "send" ? Send(plan) : Receive(plan);
}
