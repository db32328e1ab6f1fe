// QEMU's side of a relay, for the relay's tests.
#pragma once
#include <sys/socket.h>
#include <unistd.h>

#include <cstdint>
#include <vector>

#include "memory/region.h"
#include "qemu/stream_format.h"
#include "qemu/stream_writer.h"

namespace dwcp::qemu {

// Writes a migration stream with one RAM block.
struct StreamBuilder {
  ByteOutput out;
  explicit StreamBuilder(uint64_t pages, bool has_flush = false) {
    out.Be32(kFileMagic);
    out.Be32(kFileVersion);
    BeginSection(kTypeSectionStart);
    out.Str8("ram");
    out.Be32(0);
    out.Be32(kRamVersion);
    out.Be64(pages * kPageBytes | kFlagRamSize);
    out.Str8("pc.ram");
    out.Be64(pages * kPageBytes);
    if (has_flush) out.Be64(kFlagMultifdFlush);
    EndSection();
  }
  void BeginSection(uint8_t type) {
    out.U8(type);
    out.Be32(2);
  }
  void Page(uint64_t page, uint8_t fill) {
    out.Be64(page * kPageBytes | (fill == 0 ? kFlagZero : kFlagPage));
    out.Str8("pc.ram");
    out.bytes.insert(out.bytes.end(), fill == 0 ? 1 : kPageBytes, fill);
  }
  void EndSection() {
    out.Be64(kFlagEndOfRecords);
    out.U8(kTypeFooter);
    out.Be32(2);
  }
};

// One end of a connection, which may not be open yet.
struct End {
  int fd = -1;
  void Close() {
    if (fd >= 0) close(fd);
    fd = -1;
  }
  void Accept(int listener) {
    if (fd < 0) fd = accept4(listener, nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC);
  }
  size_t Write(const uint8_t* bytes, size_t count) const {
    if (fd < 0 || count == 0) return 0;
    const ssize_t sent = send(fd, bytes, count, MSG_NOSIGNAL | MSG_DONTWAIT);
    return sent > 0 ? static_cast<size_t>(sent) : 0;
  }
  std::vector<uint8_t> Read(size_t count) const {
    std::vector<uint8_t> bytes(count);
    const ssize_t got = fd < 0 ? 0 : recv(fd, bytes.data(), count, MSG_DONTWAIT);
    bytes.resize(got > 0 ? static_cast<size_t>(got) : 0);
    return bytes;
  }
};

}  // namespace dwcp::qemu
