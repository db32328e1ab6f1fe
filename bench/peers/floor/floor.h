// The floor of `bench headline`: two processes that move a running QEMU's RAM to another QEMU, with
// only the work that dwcp's guarantees require. There is no cluster, no check of the hosts, no flow
// control, no recovery and no defence against a bad peer. bench/migration/floor-run.ts drives both
// processes, by lines on their standard input and output, and both QEMUs.
#pragma once
#include <netinet/in.h>
#include <sys/uio.h>

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "crypto/gcm.h"
#include "memory/page_digester.h"
#include "memory/region.h"

namespace dwcp::floor {

struct Plan {
  sockaddr_in receiver;
  uint64_t ram_bytes;
  double downtime_seconds;
  unsigned threads;  // on each host, with a connection each
  // The source QEMU migrates to this Unix socket. Empty for shared RAM.
  std::string stream_path;
  // Where the destination QEMU listens for what is left of that stream.
  sockaddr_in destination_qemu;
  bool compresses, hashes, encrypts, tracks;
  // The VM resumes before its memory is compared, which then has to go by the digests.
  bool resumes_first;

  // Without encryption, only a digest from the source shows that a page was damaged on its way.
  bool sends_digests() const { return hashes && !encrypts; }
};

// A frame stays in the processor's cache between the passes over it.
constexpr size_t kFramePages = 64;
constexpr size_t kFrameBytes = kFramePages * kPageBytes;

struct FrameHeader {
  uint8_t tag[kAuthTagBytes];  // authenticates the other fields too
  uint8_t nonce[kNonceBytes];
  uint32_t after;  // see Batch
  uint32_t ends_batch;
  uint32_t payload_bytes;
  uint32_t count;
  uint32_t pages[kFramePages];

  CipherSpan associated() { return {nonce, sizeof *this - sizeof tag}; }
  // Where the pages lie in RAM that begins at `ram`, with neighbours merged.
  std::vector<iovec> RunsIn(uint8_t* ram) const;
};

void Send(const Plan& plan);
void Receive(const Plan& plan);

// Ends the process with errno's message.
void Check(bool ok, const char* what);
// Write a line to the driver, and read its next number.
void WriteLine(const std::string& line);
uint64_t ReadNumber();

// Runs `work(0)` to `work(count - 1)` on a thread each, and waits for them.
void RunAll(unsigned count, const std::function<void(unsigned)>& work);

int TunedSocket();
void WriteAll(int fd, const void* bytes, size_t count, int flags = 0);
// Returns less than `count` only at the end of the stream.
size_t ReadAll(int fd, void* bytes, size_t count);
// Drops `count` bytes from the front of `runs`.
void Advance(std::vector<iovec>* runs, size_t count);
// Private memory in huge pages that have been touched.
uint8_t* Buffer(size_t bytes);
std::shared_ptr<Region> MapFile(const std::string& path, size_t bytes);
// The keys are fixed, because agreeing on them costs a migration nothing.
CipherKey FixedKey();
PageDigester FixedDigester();

// RAM that begins at `address` in a process. With pid 0 it is mapped here.
struct Ram {
  pid_t pid;
  uint8_t* address;
};
Ram ReadRamLocation();
// One line that stands for the digests of all pages, so that the driver can compare the hosts'.
std::string Summary(const std::vector<PageDigest>& digests);

// Socket buffers of this size, which the kernel doubles, keep a link of this machine busy.
constexpr int kSocketBytes = 1 << 20;

}  // namespace dwcp::floor
