// The loads of the Debian guest with services (debian.mjs). Their data are a shop's orders in JSON.
//
//   orders COUNT   prints orders, one a line
//   cache COUNT    stores orders in Redis, and then replaces them at random
//   rows MIB [SET] fills memory with orders, and then writes 20 bytes at random places. Each SET
//                  has other orders
//   pages MIB      fills memory with random bytes, and then rewrites random pages
//
// A load makes as many writes a second as /run/rate says, and never catches up on lost time. At
// SIGTERM it checks its data, and exits with 0 if they are right.
#include <arpa/inet.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <csignal>
#include <cstring>
#include <fstream>
#include <iostream>
#include <sstream>
#include <string>
#include <thread>
#include <vector>

namespace {

// SplitMix64, which gives unrelated numbers for neighbouring seeds.
struct Random {
  uint64_t state;

  uint64_t Next() {
    uint64_t bits = state += 0x9e3779b97f4a7c15;
    bits = (bits ^ (bits >> 30)) * 0xbf58476d1ce4e5b9;
    bits = (bits ^ (bits >> 27)) * 0x94d049bb133111eb;
    return bits ^ (bits >> 31);
  }
  uint64_t Below(uint64_t limit) { return (Next() >> 32) * limit >> 32; }
  // Prefers small numbers, as customers prefer some products.
  uint64_t Popular(uint64_t limit) { return Below(Below(Below(limit) + 1) + 1); }
  // Each # of the pattern becomes a decimal digit, and each x a hexadecimal one.
  std::string Like(std::string pattern) {
    for (char& each : pattern) {
      if (each == '#' || each == 'x') each = "0123456789abcdef"[Below(each == '#' ? 10 : 16)];
    }
    return pattern;
  }
};

constexpr char kTime[] = "2026-0#-1#T1#:3#:2#Z";
std::vector<std::string> titles;
std::vector<std::string> words;
volatile sig_atomic_t is_stopped = 0;

void ReadText() {
  std::ifstream file("/srv/titles.txt");
  for (std::string title; std::getline(file, title);) {
    titles.push_back(title);
    std::istringstream line(title);
    for (std::string word; words.size() < 100'000 && line >> word;) words.push_back(word);
  }
}

std::string Order(uint64_t seed) {
  Random random{seed};
  std::string json = "{";
  json.reserve(1024);
  const auto field = [&](const char* name, const std::string& value) {
    json.append("\"").append(name).append("\":\"").append(value).append("\",");
  };
  const auto word = [&] { return words[random.Below(words.size())]; };
  field("id", random.Like("xxxxxxxx-xxxx-4xxx-axxx-xxxxxxxxxxxx"));
  field("created", random.Like(kTime));
  field("status", words[random.Popular(5)]);
  const std::string name = word() + "." + word();
  field("name", name);
  field("email", name + "@" + words[random.Popular(40)] + ".example");
  field("street", word() + random.Like(" street ##"));
  field("city", random.Like("##### ") + words[random.Popular(20'000)]);
  json += "\"items\":[";
  for (uint64_t left = 1 + random.Below(5); left > 0; left--) {
    const uint64_t product = random.Popular(titles.size()) * 7919 % titles.size();
    json += '{';
    field("product", std::to_string(product));
    field("title", titles[product]);
    field("quantity", std::to_string(1 + random.Popular(6)));
    field("price", std::to_string(product % 200) + ".99");
    json.back() = '}';
    json += ',';
  }
  json.back() = ']';
  return json += '}';
}

// Calls `write(count)` every 4 ms, and reports a unit of work for every fifth call.
template <typename Write>
void RunUntilStopped(Write write) {
  using Clock = std::chrono::steady_clock;
  std::signal(SIGTERM, [](int) { is_stopped = 1; });
  for (Clock::time_point due = Clock::now(); is_stopped == 0;) {
    unsigned per_second = 250;
    std::ifstream("/run/rate") >> per_second;
    for (int call = 0; call < 5; call++) {
      write(per_second / 250);
      due = std::max(due + std::chrono::milliseconds(4), Clock::now());
      std::this_thread::sleep_until(due);
    }
    std::cout << "NOTICE:  served" << std::endl;
  }
}

class Redis {
 public:
  Redis() {
    const sockaddr_in address{AF_INET, htons(6379), {htonl(INADDR_LOOPBACK)}, {}};
    while (connect(fd_, reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0) sleep(1);
  }
  void Set(size_t key, const std::string& value) {
    requests_.append("*3\r\n$3\r\nSET\r\n").append(Key(key)).append(Bulk(value));
    expected_ += "+OK\r\n";
  }
  void Expect(size_t key, const std::string& value) {
    requests_.append("*2\r\n$3\r\nGET\r\n").append(Key(key));
    expected_ += Bulk(value);
  }
  // Sends the requests so far, and exits unless every answer is the expected one.
  void Flush() {
    std::string answers(expected_.size(), '\0');
    send(fd_, requests_.data(), requests_.size(), 0);
    for (size_t at = 0; at < answers.size();) {
      const ssize_t count = recv(fd_, &answers[at], answers.size() - at, 0);
      if (count <= 0) break;
      at += static_cast<size_t>(count);
    }
    if (answers != expected_) {
      std::cout << "Redis gave a wrong answer" << std::endl;
      std::exit(1);
    }
    requests_.clear();
    expected_.clear();
  }

 private:
  static std::string Key(size_t key) { return Bulk("order:" + std::to_string(key)); }
  static std::string Bulk(const std::string& text) {
    return "$" + std::to_string(text.size()) + "\r\n" + text + "\r\n";
  }

  const int fd_ = socket(AF_INET, SOCK_STREAM, 0);
  std::string requests_;
  std::string expected_;
};

void RunCache(size_t key_count) {
  Redis redis;
  Random random{0};
  std::vector<uint32_t> seeds(key_count);
  uint32_t writes = 0;
  const auto set = [&](size_t key) { redis.Set(key, Order(seeds[key] = writes++)); };
  for (size_t key = 0; key < key_count; key++) {
    set(key);
    if (key % 200 == 0) redis.Flush();
  }
  RunUntilStopped([&](unsigned count) {
    while (count-- > 0) set(random.Below(key_count));
    redis.Flush();
  });
  // Reading everything would take longer than the migration. The latest writes are most at risk.
  for (size_t key = 0; key < key_count; key++) {
    if (key % 64 == 0 || writes - seeds[key] < 20'000) redis.Expect(key, Order(seeds[key]));
    if (key % 1024 == 0) redis.Flush();
  }
  redis.Flush();
}

// Memory with a running checksum. A lost write spoils it for good, even if overwritten later.
class CheckedMemory {
 public:
  explicit CheckedMemory(size_t size) : words_(size / 8) {}
  void Write(size_t at, const void* bytes, size_t size) {
    const size_t first = at / 8;
    const size_t end = (at + size + 7) / 8;
    checksum_ -= Sum(first, end);
    std::memcpy(reinterpret_cast<char*>(words_.data()) + at, bytes, size);
    checksum_ += Sum(first, end);
  }
  bool IsIntact() const { return checksum_ == Sum(0, words_.size()); }

 private:
  uint64_t Sum(size_t first, size_t end) const {
    uint64_t sum = 0;
    for (size_t at = first; at < end; at++) sum += words_[at] * (2 * at + 1);
    return sum;
  }

  std::vector<uint64_t> words_;
  uint64_t checksum_ = 0;
};

bool RunRows(size_t size, uint64_t set) {
  CheckedMemory memory(size);
  Random random{0};
  for (size_t at = 0; at < size;) {
    const std::string row = Order((set << 40) + at);
    memory.Write(at, row.data(), std::min(row.size(), size - at));
    at += row.size();
  }
  RunUntilStopped([&](unsigned count) {
    while (count-- > 0) memory.Write(random.Below(size - 20), random.Like(kTime).data(), 20);
  });
  return memory.IsIntact();
}

bool RunPages(size_t size) {
  CheckedMemory memory(size);
  Random random{0};
  const auto rewrite = [&](size_t page) {
    uint64_t content[512];
    for (uint64_t& word : content) word = random.Next();
    memory.Write(page * sizeof content, content, sizeof content);
  };
  for (size_t page = 0; page < size / 4096; page++) rewrite(page);
  RunUntilStopped([&](unsigned count) {
    while (count-- > 0) rewrite(random.Below(size / 4096));
  });
  return memory.IsIntact();
}

}  // namespace

int main(int argc, char** argv) {
  if (argc != 3 && argc != 4) return 2;
  const std::string load = argv[1];
  const size_t amount = std::stoul(argv[2]);
  if (load == "pages") return RunPages(amount << 20) ? 0 : 1;
  ReadText();
  if (load == "rows") return RunRows(amount << 20, argc == 4 ? std::stoul(argv[3]) : 0) ? 0 : 1;
  if (load == "cache") RunCache(amount);
  for (size_t at = 0; load == "orders" && at < amount; at++) std::cout << Order(at) << '\n';
}
