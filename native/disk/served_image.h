// An image in a non-raw format such as qcow2, served by a local QEMU over NBD. Writes are batched,
// because one request per page would cost a round trip and a copy-on-write of its cluster.
#pragma once
#include <map>
#include <mutex>
#include <string>
#include <vector>

#include "disk/image.h"
#include "disk/nbd_client.h"

namespace dwcp::disk {

class ServedImage final : public Image {
 public:
  ServedImage(const std::string& socket_path, const std::string& export_name, uint64_t size_bytes);
  void Read(uint64_t first, uint64_t count, uint8_t* to) override;
  void Write(uint64_t first, uint64_t count, const uint8_t* bytes) override;
  uint64_t SkipZeros(uint64_t first, uint64_t end) override;
  uint64_t EndOfData(uint64_t first) override;
  void Flush() override;
  std::unique_ptr<Image> Reopen() override;

 private:
  // Writes out the batched pages. The caller holds `mutex_`.
  void Drain();
  void RequireZeros(uint64_t first, uint64_t count);

  const std::string socket_path_, export_name_;
  std::mutex mutex_;
  NbdClient client_;
  std::map<uint64_t, std::vector<uint8_t>> gathered_;  // by page; empty bytes are zeros
  // Flushes use a separate connection, so that writes can continue meanwhile. QEMU flushes the
  // whole image, whichever connection asks.
  std::mutex flush_mutex_;
  NbdClient flusher_;
};

}  // namespace dwcp::disk
