// Takes the pages of the guest's main RAM out of a migration stream and writes them straight into
// the destination QEMU's memory. QEMU loads the rest of the stream, which is still valid without
// them. That saves copying each page into and out of QEMU's socket.
//
// The main RAM is the only block of `ram_pages` pages. If there is no such block, or if the stream
// becomes unparsable before its first page, QEMU gets the whole stream.
#pragma once
#include <sys/types.h>
#include <sys/uio.h>

#include <optional>
#include <string>
#include <vector>

#include "qemu/stream_parser.h"
#include "qemu/stream_writer.h"

namespace dwcp::qemu {

// Where a process has mapped the guest's main RAM.
struct RamPlace {
  pid_t pid;
  uint64_t address;
  uint64_t pages;
};

class PagePlacer final : private TokenSink {
 public:
  explicit PagePlacer(RamPlace ram) : ram_(ram), is_written_(ram.pages), parser_(this) {}

  // Writes the pages among these bytes, and then appends the other bytes to `rest`. So every page
  // is in place before QEMU can read what followed it. Returns false on failure; see error().
  bool Feed(const uint8_t* bytes, size_t count, std::vector<uint8_t>* rest);
  const std::string& error() const { return error_; }

 private:
  void OnToken(const Token& token) override;
  void OnBytes(const uint8_t* bytes, size_t count) override;
  void AddBlock(const Token& token);
  void PlaceZeros(uint64_t page);
  void Queue(const uint8_t* bytes, size_t count, uint64_t offset);
  void Flush();
  void ClearUnwritten();
  void Check(ssize_t copied, size_t wanted);

  const RamPlace ram_;
  std::vector<bool> is_written_;
  StreamParser parser_;
  StreamWriter rest_;
  std::optional<uint32_t> ram_block_;
  bool is_ambiguous_ = false;
  bool has_placed_ = false;
  // Where in the RAM the current record's payload goes. Empty if it goes to QEMU.
  std::optional<uint64_t> offset_;
  // The writes of the next system call. `from_` points into the bytes that were passed to Feed.
  std::vector<iovec> from_, to_;
  size_t queued_bytes_ = 0;
  // Pages that are to be zero, and that nothing was written to. They almost always are zero
  // already, and are only read, because writing would allocate them.
  std::vector<iovec> unwritten_;
  std::vector<uint8_t> read_back_;
  std::string error_;
};

}  // namespace dwcp::qemu
