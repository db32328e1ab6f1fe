#include "relay/nbd_mirror.h"

#include <string>
#include <system_error>

namespace dwcp::relay {
namespace {

constexpr uint32_t kRequestMagic = 0x25609513, kReplyMagic = 0x67446698;
constexpr size_t kReplyBytes = 16;
enum Command : uint16_t { kRead, kWrite, kDisconnect, kFlush, kTrim, kCache, kWriteZeroes };
constexpr const char* kCommandNames[] = {"READ", "WRITE", "DISC",        "FLUSH",
                                         "TRIM", "CACHE", "WRITE_ZEROES"};
constexpr uint16_t kForceUnitAccess = 1, kFastZero = 16;
constexpr size_t kUnansweredMax = 4096;
// A long NBD WRITE is split into pieces of this size, so that each piece and its request header fit
// into one frame sent to the peer.
constexpr uint64_t kPieceBytes = kBatchBytesMax - kPage;

uint64_t NextPage(uint64_t offset) { return offset - offset % kPage + kPage; }

}  // namespace

bool NbdMirror::Request::is_early() const {
  return (type == kWrite || type == kWriteZeroes) && (flags & (kForceUnitAccess | kFastZero)) == 0;
}

// Whether an error is harmless: clients try these commands optimistically and have a fallback.
bool NbdMirror::Request::may_fail() const {
  return type == kTrim || type == kCache || (type == kWriteZeroes && (flags & kFastZero) != 0);
}

bool NbdMirror::TakesRequests() const {
  // Take no request while a READ reply is being passed to the client: we acknowledge writes at
  // once, and that acknowledgement would end up in the middle of the READ's data.
  return read_left_ == 0 && unanswered_.size() < kUnansweredMax && queues_.to_server->HasCapacity();
}

bool NbdMirror::Step() {
  if (read_left_ > 0 ? TakeReadData() : TakeReply()) return true;
  if (!TakesRequests()) return false;
  if (write_.bytes == 0) return TakeRequest();
  return write_.is_early() ? TakeEarlyData() : TakeDurableData();
}

bool NbdMirror::TakeRequest() {
  FieldReader in(queues_.from_client->data(), queues_.from_client->size());
  const uint32_t magic = in.Be32();
  const Request request{in.Be16(), in.Be16(), in.Be64(), in.Be64(), in.Be32()};
  if (!in.complete()) return false;
  Require(magic == kRequestMagic && request.type <= kWriteZeroes && request.offset <= INT64_MAX,
          "the NBD client sent an invalid or unnegotiated request");
  queues_.from_client->Drop(in.used());
  // QEMU's disk mirror sends its first FLUSH when the initial copy is complete. From then on the VM
  // may be paused at any time, so favour low latency over throughput.
  queues_.to_server->pace().SetTraffic(flushed_cookie_ ? Traffic::kUrgent : Traffic::kBulk);
  if (request.type == kFlush && flushed_cookie_ == last_cookie_) {
    // Nothing was sent since the last successful FLUSH, so reply without asking the server. QEMU
    // sends such a FLUSH while the VM is paused, when a round trip would add to the downtime.
    Answer(request, 0);
    return true;
  }
  if (request.type == kWrite) write_ = request;
  if (write_.bytes > 0 && write_.is_early()) return true;
  if (request.type != kRead) ledger_.Forget(request.offset, request.bytes);
  Forward(request);
  if (request.is_early()) Answer(request, 0);
  return true;
}

bool NbdMirror::TakeEarlyData() {
  const uint64_t begin = write_.offset;
  const uint64_t end = std::min(begin + write_.bytes, begin - begin % kPage + kPieceBytes);
  if (queues_.from_client->size() < end - begin) return false;
  uint64_t changed_from = begin;
  for (uint64_t at = begin; at < end; at = NextPage(at)) {
    if (at % kPage != 0 || end - at < kPage) {
      ledger_.Forget(at, 1);
    } else if (!ledger_.Changes(at, queues_.from_client->data() + (at - begin))) {
      ForwardChanged(changed_from, at);
      changed_from = at + kPage;
      savings_->unchanged_pages++;
    }
  }
  ForwardChanged(changed_from, end);
  queues_.from_client->Drop(end - begin);
  write_.offset = end;
  write_.bytes -= end - begin;
  if (write_.bytes == 0) Answer(write_, 0);
  return true;
}

void NbdMirror::ForwardChanged(uint64_t begin, uint64_t end) {
  if (begin == end) return;
  Forward({write_.flags, kWrite, write_.cookie, begin, static_cast<uint32_t>(end - begin)});
  for (uint64_t at = begin; at < end; at = NextPage(at)) {
    const uint8_t* bytes = queues_.from_client->data() + (at - write_.offset);
    const size_t count = std::min(end, NextPage(at)) - at;
    if (count == kPage) {
      queues_.to_server->AddPage(bytes, true);
    } else {
      queues_.to_server->AddBytes(bytes, count);
    }
  }
}

bool NbdMirror::TakeDurableData() {
  const size_t count = std::min<size_t>(write_.bytes, queues_.from_client->size());
  queues_.to_server->AddBytes(queues_.from_client->data(), count);
  queues_.from_client->Drop(count);
  write_.bytes -= count;
  return count > 0;
}

void NbdMirror::Forward(const Request& request) {
  if (request.type == kFlush || request.type == kDisconnect || Overlaps(request)) {
    queues_.to_server->AddBarrier(server_bytes_);
    barrier_cookie_ = last_cookie_;
    busy_.clear();
  }
  head_.Clear();
  head_.Put(kRequestMagic);
  head_.Put(request.flags);
  head_.Put(request.type);
  head_.Put(++last_cookie_);
  head_.Put(request.offset);
  head_.Put(request.bytes);
  queues_.to_server->AddBytes(head_.data(), head_.size());
  if (request.type == kDisconnect) return;
  unanswered_[last_cookie_] = request;
  if (request.bytes > 0) busy_[request.offset] = request.offset + request.bytes;
  server_bytes_ += kReplyBytes + (request.type == kRead ? request.bytes : 0);
}

bool NbdMirror::Overlaps(const Request& request) const {
  const auto behind = busy_.lower_bound(request.offset + request.bytes);
  return behind != busy_.begin() && std::prev(behind)->second > request.offset;
}

bool NbdMirror::TakeReply() {
  FieldReader in(queues_.from_server->data(), queues_.from_server->size());
  const uint32_t magic = in.Be32(), error = in.Be32();
  const uint64_t cookie = in.Be64();
  if (!in.complete()) return false;
  const auto asked = unanswered_.extract(cookie);
  Require(magic == kReplyMagic && !asked.empty(),
          "the NBD server sent a reply that matches no request");
  queues_.from_server->Drop(in.used());
  const Request& request = asked.mapped();
  if (error != 0 && !request.may_fail()) {
    // NBD's error numbers are those of Linux.
    throw Broken(std::string("the disk at the destination failed a ") +
                 kCommandNames[request.type] + " at byte " + std::to_string(request.offset) + ": " +
                 std::generic_category().message(static_cast<int>(error)));
  }
  if (cookie > barrier_cookie_ && request.bytes > 0) busy_.erase(request.offset);
  if (request.type == kFlush) flushed_cookie_ = cookie;
  if (!request.is_early()) Answer(request, error);
  if (request.type == kRead) read_left_ = request.bytes;
  return true;
}

bool NbdMirror::TakeReadData() {
  const size_t count = std::min<size_t>(read_left_, queues_.from_server->size());
  queues_.from_server->MoveTo(queues_.to_client, count);
  read_left_ -= count;
  return count > 0;
}

void NbdMirror::Answer(const Request& request, uint32_t error) {
  savings_->early_writes += request.is_early();
  queues_.to_client->Put(kReplyMagic);
  queues_.to_client->Put(error);
  queues_.to_client->Put(request.cookie);
}

}  // namespace dwcp::relay
