// The floor's source: each thread takes a batch of pages, and sends it on its own connection.
#include <fcntl.h>
#include <unistd.h>

#include <cstring>
#include <deque>
#include <mutex>

#include "codec/payload_codec.h"
#include "memory/digest_scan.h"
#include "memory/page_kernels.h"
#include "pages.h"

namespace dwcp::floor {
namespace {

// Space for a frame that compression has made larger.
constexpr size_t kPayloadBytesMax = 2 * kFrameBytes;
// Spliced bytes must stay unchanged until they are read. Both socket buffers hold less than this.
constexpr size_t kRingBytes = 6 * kSocketBytes;
constexpr CodecChoice kCodec{Codec::kZstd, 1};

class Connection {
 public:
  Connection(const Plan& plan, uint8_t index) : plan_(plan) {
    const auto* to = reinterpret_cast<const sockaddr*>(&plan.receiver);
    Check(connect(fd_, to, sizeof plan.receiver) == 0, "connect");
    Check(pipe(pipe_) == 0 && fcntl(pipe_[1], F_SETPIPE_SZ, kSocketBytes) > 0, "pipe");
    cipher_.SetKey(FixedKey(), true);
    header_.nonce[kNonceBytes - 1] = index;
  }

  // Returns when the receiver has written everything that this connection carried.
  void Run(Pages* pages, std::mutex* mutex) {
    const auto take = [&] {
      batch_.pages.clear();
      const std::lock_guard<std::mutex> lock(*mutex);
      return pages->Take(&batch_);
    };
    while (take()) {
      for (const Batch::Page& page : batch_.pages) {
        if (batch_.skips_zeros && IsZeroPage(page.bytes)) continue;
        if (header_.count == kFramePages) SendFrame(false);
        pages_[header_.count] = page.bytes;
        if (plan_.sends_digests()) digests_[header_.count] = digester_.Digest(page.bytes);
        header_.pages[header_.count++] = page.number;
      }
      SendFrame(true);
    }
    shutdown(fd_, SHUT_WR);
    char none;
    ReadAll(fd_, &none, 1);
  }

  uint64_t sent_bytes() const { return sent_bytes_; }

 private:
  void SendFrame(bool ends_batch) {
    header_.after = batch_.after;
    header_.ends_batch = ends_batch;
    header_.payload_bytes = header_.count * kPageBytes;
    std::memcpy(header_.nonce, &sent_bytes_, sizeof sent_bytes_);
    const std::vector<iovec> payload = plan_.compresses || plan_.encrypts ? Encode() : InPlace();
    WriteAll(fd_, &header_, sizeof header_, header_.payload_bytes > 0 ? MSG_MORE : 0);
    const size_t digest_bytes = plan_.sends_digests() ? header_.count * sizeof digests_[0] : 0;
    WriteAll(fd_, digests_, digest_bytes, MSG_MORE);
    if (header_.payload_bytes > 0) Splice(payload);
    sent_bytes_ += sizeof header_ + digest_bytes + header_.payload_bytes;
    header_.count = 0;
  }

  // A page of shared RAM that changes on its way is sent again anyway, and so needs no copy. The
  // batch's buffer is reused too soon for that.
  std::vector<iovec> InPlace() {
    if (plan_.stream_path.empty() && header_.count > 0)
      return header_.RunsIn(const_cast<uint8_t*>(pages_[0]) - header_.pages[0] * kPageBytes);
    return {Staged(Gather(NextStage()))};
  }

  std::vector<iovec> Encode() {
    uint8_t* const stage = NextStage();
    std::vector<CipherSpan> parts;
    if (plan_.compresses) {
      header_.payload_bytes = compressor_.Compress(kCodec, Gather(copy_), header_.payload_bytes,
                                                   stage, kPayloadBytesMax);
      parts.push_back({stage, header_.payload_bytes});
    } else if (plan_.stream_path.empty()) {
      // The guest goes on writing to these pages.
      parts.push_back({stage, header_.payload_bytes, nullptr, pages_});
    } else {
      for (size_t i = 0; i < header_.count; i++)
        parts.push_back({stage + i * kPageBytes, kPageBytes, pages_[i]});
    }
    if (plan_.encrypts)
      cipher_.Encrypt(header_.nonce, header_.associated(), parts.data(), parts.size(), header_.tag);
    return {Staged(stage)};
  }

  uint8_t* Gather(uint8_t* to) const {
    for (size_t i = 0; i < header_.count; i++)
      std::memcpy(to + i * kPageBytes, pages_[i], kPageBytes);
    return to;
  }

  uint8_t* NextStage() {
    if (ring_at_ + kPayloadBytesMax > kRingBytes) ring_at_ = 0;
    return ring_ + ring_at_;
  }

  iovec Staged(uint8_t* stage) {
    ring_at_ += header_.payload_bytes;
    return {stage, header_.payload_bytes};
  }

  // Hands the socket references to the bytes, which saves the kernel a copy.
  void Splice(std::vector<iovec> runs) {
    while (!runs.empty()) {
      ssize_t piped = vmsplice(pipe_[1], runs.data(), runs.size(), 0);
      Check(piped > 0, "vmsplice");
      Advance(&runs, piped);
      for (ssize_t moved; piped > 0; piped -= moved)
        Check((moved = splice(pipe_[0], nullptr, fd_, nullptr, piped, 0)) > 0, "splice");
    }
  }

  const Plan& plan_;
  const int fd_ = TunedSocket();
  int pipe_[2];
  GcmContext cipher_;
  const PageDigester digester_ = FixedDigester();
  Compressor compressor_;
  Batch batch_;
  FrameHeader header_{};
  const uint8_t* pages_[kFramePages];
  PageDigest digests_[kFramePages];
  uint8_t* const copy_ = Buffer(kFrameBytes);
  uint8_t* const ring_ = Buffer(kRingBytes);
  size_t ring_at_ = 0;
  uint64_t sent_bytes_ = 0;
};

std::vector<PageDigest> DigestAll(const Plan& plan, const Pages& pages, const Ram& ram) {
  DigestScan scan{FixedDigester(), pages.mapped(), ram.pid};
  scan.address = reinterpret_cast<uint64_t>(ram.address);
  scan.page_count = static_cast<uint32_t>(plan.ram_bytes / kPageBytes);
  const DigestRuns scanned = ScanDigests(scan);
  std::vector<PageDigest> digests;
  auto next = scanned.digests.begin();
  for (const DigestRuns::Run& run : scanned.runs) {
    for (uint32_t i = 0; i < run.page_count; i++) digests.push_back(next[i % run.digest_count]);
    next += run.digest_count;
  }
  return digests;
}

}  // namespace

void Send(const Plan& plan) {
  const auto pages = plan.stream_path.empty() ? SharedPages(plan) : StreamPages(plan);
  std::deque<Connection> connections;
  for (unsigned i = 0; i < plan.threads; i++) connections.emplace_back(plan, i);
  WriteLine("ready");
  pages->Begin();
  std::mutex mutex;
  RunAll(plan.threads, [&](unsigned i) { connections[i].Run(pages.get(), &mutex); });
  pages->End();
  uint64_t sent_bytes = 0;
  for (const Connection& each : connections) sent_bytes += each.sent_bytes();
  WriteLine(std::to_string(sent_bytes));
  if (plan.resumes_first) WriteLine(Summary(DigestAll(plan, *pages, ReadRamLocation())));
  // Unmapping the RAM and ending the tracking take time that is not the migration's.
  ReadNumber();
}

}  // namespace dwcp::floor
