// The floor's destination: each thread writes one connection's frames into QEMU's RAM.
#include <unistd.h>

#include <condition_variable>
#include <cstring>
#include <deque>
#include <mutex>

#include "codec/payload_codec.h"
#include "floor.h"
#include "memory/digest_scan.h"
#include "memory/page_kernels.h"

namespace dwcp::floor {
namespace {

// What the threads share.
struct Target {
  Ram ram;
  std::shared_ptr<Region> mapped;
  const PageDigester digester = FixedDigester();
  std::vector<PageDigest> digests;
  std::mutex mutex;
  std::condition_variable has_written;
  uint32_t batches_written = 0;
};

class Connection {
 public:
  Connection(const Plan& plan, int fd, Target* target) : plan_(plan), fd_(fd), target_(*target) {
    Check(fd >= 0, "accept");
    cipher_.SetKey(FixedKey(), false);
  }

  void Run() {
    while (ReadAll(fd_, &header_, sizeof header_) == sizeof header_) {
      std::unique_lock<std::mutex> lock(target_.mutex);
      target_.has_written.wait(lock, [&] { return target_.batches_written >= header_.after; });
      lock.unlock();
      const size_t sent_digests = plan_.sends_digests() ? header_.count : 0;
      ReadAll(fd_, digests_, sent_digests * sizeof digests_[0]);
      if (plan_.encrypts || plan_.compresses || target_.ram.pid != 0) {
        Write(Decode());
      } else {
        ReadInPlace();
      }
      // A page that the guest changed on its way comes again. Any other fails the comparison.
      for (size_t i = 0; i < sent_digests; i++) {
        PageDigest& digest = target_.digests[header_.pages[i]];
        if (digest != digests_[i]) digest = kNeverWritten;
      }
      if (!header_.ends_batch) continue;
      lock.lock();
      target_.batches_written++;
      target_.has_written.notify_all();
    }
    close(fd_);
  }

 private:
  uint8_t* Place(size_t i) const { return target_.ram.address + header_.pages[i] * kPageBytes; }

  void ReadInPlace() {
    for (std::vector<iovec> runs = header_.RunsIn(target_.ram.address); !runs.empty();) {
      const ssize_t got = readv(fd_, runs.data(), static_cast<int>(runs.size()));
      Check(got > 0, "readv");
      Advance(&runs, got);
    }
    for (size_t i = 0; plan_.hashes && i < header_.count; i++)
      target_.digests[header_.pages[i]] = target_.digester.Digest(Place(i));
  }

  // Nothing reaches the RAM before it is authenticated.
  uint8_t* Decode() {
    const CipherSpan part{payload_, header_.payload_bytes};
    Check(ReadAll(fd_, part.data, part.size) == part.size, "a frame ends early");
    if (plan_.encrypts)
      Check(cipher_.Decrypt(header_.nonce, header_.associated(), &part, 1, header_.tag), "bad tag");
    if (!plan_.compresses) return payload_;
    const size_t bytes = header_.count * kPageBytes;
    Check(decompressor_.Decompress(Codec::kZstd, part.data, part.size, expanded_, bytes), "zstd");
    return expanded_;
  }

  void Write(uint8_t* pages) {
    const bool is_mapped = target_.ram.pid == 0;
    for (size_t i = 0; i < header_.count; i++) {
      const uint8_t* page = pages + i * kPageBytes;
      PageDigest& digest = target_.digests[header_.pages[i]];
      if (plan_.hashes) {
        digest = is_mapped ? target_.digester.CopyAndDigest(Place(i), page)
                           : target_.digester.Digest(page);
      } else if (is_mapped) {
        std::memcpy(Place(i), page, kPageBytes);
      }
    }
    if (is_mapped) return;
    const iovec from{pages, header_.count * kPageBytes};
    const std::vector<iovec> to = header_.RunsIn(target_.ram.address);
    const ssize_t written = process_vm_writev(target_.ram.pid, &from, 1, to.data(), to.size(), 0);
    Check(written == static_cast<ssize_t>(from.iov_len), "process_vm_writev");
  }

  const Plan& plan_;
  const int fd_;
  Target& target_;
  GcmContext cipher_;
  Decompressor decompressor_;
  FrameHeader header_{};
  PageDigest digests_[kFramePages];
  uint8_t* const payload_ = Buffer(2 * kFrameBytes);
  uint8_t* const expanded_ = Buffer(kFrameBytes);
};

// Counts the pages that differ between the two paused QEMUs, or whose digest is wrong.
uint64_t Compare(const Plan& plan, const Target& target, const Ram& source, const Ram& copy) {
  uint8_t *const wanted = Buffer(kFrameBytes), *const found = Buffer(kFrameBytes);
  uint64_t different = 0;
  for (uint64_t offset = 0; offset < plan.ram_bytes; offset += kFrameBytes) {
    ReadProcess(source.pid, reinterpret_cast<uint64_t>(source.address) + offset, wanted,
                kFrameBytes);
    ReadProcess(copy.pid, reinterpret_cast<uint64_t>(copy.address) + offset, found, kFrameBytes);
    for (size_t at = 0; at < kFrameBytes; at += kPageBytes) {
      const PageDigest digest = target.digests[(offset + at) / kPageBytes];
      different += std::memcmp(wanted + at, found + at, kPageBytes) != 0 ||
                   (plan.hashes && digest != target.digester.Digest(wanted + at));
    }
  }
  return different;
}

}  // namespace

void Receive(const Plan& plan) {
  const int listener = TunedSocket();
  const auto* at = reinterpret_cast<const sockaddr*>(&plan.receiver);
  Check(bind(listener, at, sizeof plan.receiver) == 0, "bind");
  Check(listen(listener, static_cast<int>(plan.threads)) == 0, "listen");
  WriteLine("listening");
  Target target;
  target.digests.assign(plan.ram_bytes / kPageBytes, target.digester.zero_page_digest());
  std::deque<Connection> connections;
  for (unsigned i = 0; i < plan.threads; i++)
    connections.emplace_back(plan, accept(listener, nullptr, nullptr), &target);
  WriteLine("ready");
  // Shared RAM is a file that the driver holds open, and is filled while QEMU starts.
  if (plan.stream_path.empty()) {
    const std::string pid = std::to_string(ReadNumber()), fd = std::to_string(ReadNumber());
    target.mapped = MapFile("/proc/" + pid + "/fd/" + fd, plan.ram_bytes);
    target.ram = {0, target.mapped->data()};
  } else {
    target.ram = ReadRamLocation();
  }
  RunAll(plan.threads, [&](unsigned i) { connections[i].Run(); });
  const Ram source = ReadRamLocation(), copy = ReadRamLocation();
  WriteLine(plan.resumes_first ? Summary(target.digests)
                               : std::to_string(Compare(plan, target, source, copy)));
}

}  // namespace dwcp::floor
