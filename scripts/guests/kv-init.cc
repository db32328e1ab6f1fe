// The /init, and whole user space, of the Linux guest that the WAN benchmarks migrate: a key-value
// server on TCP, whose memory a client fills. Kernel command line: dwcp.ip=ADDRESS (in a /24).
//
// Numbers are little-endian. Requests may be pipelined, and are answered in order:
//     request   u32 id, u32 verb, u32 key bytes, u32 value bytes, key, value
//     reply     u32 id, u32 status (0 ok, 1 no such key, 2 full), u32 value bytes, value
#include <arpa/inet.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/wait.h>

#include <cerrno>
#include <cstring>
#include <map>
#include <unordered_map>
#include <vector>

#include "guest.h"
#include "network.h"

namespace {

using dwcp::guest::bring_up;
using dwcp::guest::give_up;
using dwcp::guest::load_modules;
using dwcp::guest::number_after;
using dwcp::guest::say;
using dwcp::guest::text_of;
using dwcp::guest::word_after;

enum Verb : uint32_t {
  kGet = 1,
  kPut = 2,
  // Appends the value to the tmpfs file `key`, which models programs and libraries in a page cache.
  kAppend = 3,
  // `value` is a command line with NUL-terminated arguments. It runs in the background.
  kRun = 4,
  // The reply is /proc/meminfo.
  kMemory = 5,
};

enum Status : uint32_t { kOk = 0, kMissing = 1, kFull = 2 };

struct Request {
  uint32_t id;
  uint32_t verb;
  uint32_t key_bytes;
  uint32_t value_bytes;
};

struct Reply {
  uint32_t id;
  uint32_t status;
  uint32_t value_bytes;
};

constexpr uint16_t kPort = 6000;
constexpr size_t kConnectionsMax = 64;
constexpr uint32_t kKeyBytesMax = 256;
constexpr uint32_t kValueBytesMax = 1 << 20;
constexpr size_t kReadBytes = 256 << 10;
// Memory left to the kernel for packets, page tables and processes.
constexpr uint64_t kReserveBytes = 32ULL << 20;
// The heap and table overhead of an entry, beyond key and value.
constexpr uint64_t kEntryBytes = 160;
// The slack by which existing values may grow in a full store.
constexpr int64_t kRewriteBytes = 8 << 20;
const std::string kFiles = "/files";

// Stores values on the heap and files in tmpfs, under one budget that leaves the kernel its
// reserve.
class Store {
 public:
  explicit Store(int64_t room_bytes) : room_bytes_(room_bytes) {}

  Status put(std::string key, const char* value, size_t bytes) {
    const auto found = values_.find(key);
    if (found == values_.end()) {
      if (!take(key.size() + kEntryBytes + bytes)) return kFull;
      values_.emplace(std::move(key), std::string(value, bytes));
      return kOk;
    }
    std::string& kept = found->second;
    const int64_t growth = static_cast<int64_t>(bytes) - static_cast<int64_t>(kept.size());
    if (growth > room_bytes_ + kRewriteBytes) return kFull;
    room_bytes_ -= growth;
    kept.assign(value, bytes);
    return kOk;
  }

  const std::string* get(const std::string& key) const {
    const auto found = values_.find(key);
    return found == values_.end() ? nullptr : &found->second;
  }

  Status append(const std::string& name, const char* value, size_t bytes) {
    if (name.find('/') != std::string::npos) return kMissing;
    if (!take(bytes)) return kFull;
    const int file =
        open((kFiles + "/" + name).c_str(), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0755);
    const bool is_whole = file >= 0 && write(file, value, bytes) == static_cast<ssize_t>(bytes);
    close(file);
    return is_whole ? kOk : kFull;
  }

 private:
  bool take(size_t bytes) {
    if (static_cast<int64_t>(bytes) > room_bytes_) return false;
    room_bytes_ -= static_cast<int64_t>(bytes);
    return true;
  }

  // Negative while rewritten values use the slack of `kRewriteBytes`.
  int64_t room_bytes_;
  std::unordered_map<std::string, std::string> values_;
};

void run(const char* words, size_t bytes) {
  std::string line(words, bytes);
  if (line.empty() || line.back() != '\0') line.push_back('\0');
  std::vector<char*> arguments;
  for (size_t at = 0; at < line.size(); at += strlen(&line[at]) + 1) arguments.push_back(&line[at]);
  arguments.push_back(nullptr);
  if (fork() != 0) return;
  if (chdir(kFiles.c_str()) == 0) execv(arguments[0], arguments.data());
  _exit(127);
}

struct Connection {
  std::string in;
  std::string out;
};

class Server {
 public:
  explicit Server(Store* store) : store_(store), poll_(epoll_create1(EPOLL_CLOEXEC)) {
    listener_ = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    sockaddr_in address{};
    address.sin_family = AF_INET;
    address.sin_port = htons(kPort);
    if (bind(listener_, reinterpret_cast<sockaddr*>(&address), sizeof address) < 0 ||
        listen(listener_, 16) < 0) {
      give_up("listen");
    }
    watch(listener_, EPOLL_CTL_ADD, EPOLLIN);
  }

  [[noreturn]] void serve() {
    for (;;) {
      std::array<epoll_event, 16> events;
      const int count = epoll_wait(poll_, events.data(), events.size(), 1000);
      for (int at = 0; at < count; ++at) {
        const int fd = events[at].data.fd;
        if (fd == listener_) {
          admit();
        } else if (!carry(fd)) {
          drop(fd);
        }
      }
      while (waitpid(-1, nullptr, WNOHANG) > 0) {
      }
    }
  }

 private:
  void watch(int fd, int how, uint32_t what) {
    epoll_event event{};
    event.events = what;
    event.data.fd = fd;
    epoll_ctl(poll_, how, fd, &event);
  }

  void admit() {
    const int fd = accept4(listener_, nullptr, nullptr, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd < 0) return;
    const int on = 1;
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    // The lowest descriptor is evicted, because clients from before a snapshot never disconnect.
    if (connections_.size() == kConnectionsMax) drop(connections_.begin()->first);
    connections_[fd];
    watch(fd, EPOLL_CTL_ADD, EPOLLIN);
  }

  void drop(int fd) {
    connections_.erase(fd);
    close(fd);
  }

  // Serves one connection's pending I/O. Returns false if the connection must be closed.
  bool carry(int fd) {
    const auto found = connections_.find(fd);
    if (found == connections_.end()) return true;
    Connection& connection = found->second;
    // Back-pressure: no request is read while replies are unsent.
    if (connection.out.empty()) {
      const size_t before = connection.in.size();
      connection.in.resize(before + kReadBytes);
      const ssize_t got = read(fd, connection.in.data() + before, kReadBytes);
      connection.in.resize(before + static_cast<size_t>(std::max<ssize_t>(got, 0)));
      if (got == 0 || (got < 0 && errno != EAGAIN)) return false;
    }
    if (!answer(&connection)) return false;
    if (!connection.out.empty()) {
      const ssize_t sent = write(fd, connection.out.data(), connection.out.size());
      if (sent < 0 && errno != EAGAIN) return false;
      connection.out.erase(0, static_cast<size_t>(std::max<ssize_t>(sent, 0)));
    }
    watch(fd, EPOLL_CTL_MOD, connection.out.empty() ? EPOLLIN : EPOLLOUT);
    return true;
  }

  bool answer(Connection* connection) {
    size_t at = 0;
    const std::string& in = connection->in;
    while (in.size() - at >= sizeof(Request)) {
      Request request;
      memcpy(&request, in.data() + at, sizeof request);
      if (request.key_bytes > kKeyBytesMax || request.value_bytes > kValueBytesMax) return false;
      const size_t whole = sizeof request + request.key_bytes + request.value_bytes;
      if (in.size() - at < whole) break;
      const char* key = in.data() + at + sizeof request;
      obey(request, std::string(key, request.key_bytes), key + request.key_bytes, &connection->out);
      at += whole;
    }
    connection->in.erase(0, at);
    return true;
  }

  void obey(const Request& request, const std::string& key, const char* value, std::string* out) {
    Status status = kOk;
    std::string text;
    switch (request.verb) {
      case kGet:
        if (const std::string* kept = store_->get(key)) {
          text = *kept;
        } else {
          status = kMissing;
        }
        break;
      case kPut:
        status = store_->put(key, value, request.value_bytes);
        break;
      case kAppend:
        status = store_->append(key, value, request.value_bytes);
        break;
      case kRun:
        run(value, request.value_bytes);
        break;
      case kMemory:
        text = text_of("/proc/meminfo");
        break;
      default:
        status = kMissing;
    }
    const Reply reply{request.id, status, static_cast<uint32_t>(text.size())};
    out->append(reinterpret_cast<const char*>(&reply), sizeof reply);
    out->append(text);
  }

  Store* store_;
  int poll_;
  int listener_ = -1;
  std::map<int, Connection> connections_;
};

}  // namespace

int main() {
  dwcp::guest::open_serial();
  load_modules();
  bring_up(word_after(text_of("/proc/cmdline"), "dwcp.ip="));
  mkdir(kFiles.c_str(), 0755);
  // The tmpfs limit is loose, because the store enforces one budget for files and values.
  if (mount("files", kFiles.c_str(), "tmpfs", 0, "size=95%") < 0) give_up("tmpfs");
  const uint64_t available = number_after(text_of("/proc/meminfo"), "MemAvailable:", 0) * 1024;
  if (available < 2 * kReserveBytes) give_up("too little memory");
  Store store(static_cast<int64_t>(available - kReserveBytes));
  Server server(&store);
  say("ready\n");
  server.serve();
}
