#include "relay/nbd_handshake.h"

namespace dwcp::relay {
namespace {

constexpr char kGreeting[] = "NBDMAGICIHAVEOPT";
constexpr size_t kGreetingMagicBytes = 16, kGreetingBytes = 18;
constexpr uint64_t kOptionMagic = 0x49484156454f5054, kReplyMagic = 0x3e889045565a9;
constexpr uint32_t kFixedNewstyle = 1;
constexpr uint32_t kOptionList = 3, kOptionInfo = 6, kOptionGo = 7;
// NBD option numbers. The options for metadata contexts are 9 and 10, between these two.
constexpr uint32_t kOptionStructuredReplies = 8, kOptionExtendedHeaders = 11;
constexpr uint32_t kReplyAck = 1, kReplyInfo = 3, kReplyError = 1u << 31;
constexpr uint32_t kReplyUnsupported = kReplyError | 1;
constexpr uint16_t kInfoExport = 0, kInfoBlockSize = 3;
constexpr size_t kInfoExportBytes = 12;
constexpr uint16_t kReadOnly = 1 << 1, kSendFlush = 1 << 2, kMultiConnection = 1 << 8;
constexpr uint32_t kBodyBytesMax = 64 * 1024;

}  // namespace

bool NbdHandshake::Step() {
  switch (state_) {
    case State::kGreeting:
      return TakeGreeting();
    case State::kClientFlags:
      return TakeClientFlags();
    case State::kOption:
      return queues_.to_server->HasCapacity() && TakeOption();
    case State::kReplies:
      return TakeReply();
    default:
      return false;
  }
}

bool NbdHandshake::TakeGreeting() {
  ByteQueue& in = *queues_.from_server;
  if (std::memcmp(in.data(), kGreeting, std::min(in.size(), kGreetingMagicBytes)) != 0) {
    return EnterState(State::kOpaque);
  }
  if (in.size() < kGreetingBytes) return false;
  in.MoveTo(queues_.to_client, kGreetingBytes);
  return EnterState(State::kClientFlags);
}

bool NbdHandshake::TakeClientFlags() {
  FieldReader in(queues_.from_client->data(), queues_.from_client->size());
  const bool is_fixed = (in.Be32() & kFixedNewstyle) != 0;
  return in.complete() && Forward(in.used(), is_fixed ? State::kOption : State::kOpaque);
}

bool NbdHandshake::TakeOption() {
  FieldReader in(queues_.from_client->data(), queues_.from_client->size());
  const uint64_t magic = in.Be64();
  const uint32_t option = in.Be32(), bytes = in.Be32();
  if (!in.complete()) return false;
  if (magic != kOptionMagic || bytes > kBodyBytesMax) return EnterState(State::kOpaque);
  in.Take(bytes);
  if (!in.complete()) return false;
  if (option >= kOptionStructuredReplies && option <= kOptionExtendedHeaders) {
    queues_.from_client->Drop(in.used());
    Decline(option);
    return true;
  }
  option_ = option;
  export_flags_ = 0;
  const bool is_known = option == kOptionGo || option == kOptionInfo || option == kOptionList;
  return Forward(in.used(), is_known ? State::kReplies : State::kOpaque);
}

bool NbdHandshake::TakeReply() {
  FieldReader in(queues_.from_server->data(), queues_.from_server->size());
  const uint64_t magic = in.Be64();
  const uint32_t option = in.Be32(), type = in.Be32(), bytes = in.Be32();
  if (!in.complete()) return false;
  Require(magic == kReplyMagic && option == option_ && bytes <= kBodyBytesMax,
          "the NBD server sent an invalid option reply");
  FieldReader body(in.Take(bytes), bytes);
  if (!in.complete()) return false;
  const uint16_t info = body.Be16();
  if (type == kReplyInfo && info == kInfoExport && bytes == kInfoExportBytes) {
    body.Be64();
    // Clear CAN_MULTI_CONN: a FLUSH on a second connection would not cover the writes that this
    // relay acknowledged early.
    export_flags_ = body.Be16() & ~kMultiConnection;
    queues_.to_client->Append(queues_.from_server->data(), in.used() - sizeof export_flags_);
    queues_.to_client->Put(export_flags_);
    queues_.from_server->Drop(in.used());
    return true;
  }
  if (type == kReplyInfo && info == kInfoBlockSize) block_bytes_min_ = body.Be32();
  queues_.from_server->MoveTo(queues_.to_client, in.used());
  if (type == kReplyAck && option == kOptionGo) {
    const bool flushes = (export_flags_ & (kReadOnly | kSendFlush)) == kSendFlush;
    return EnterState(flushes && block_bytes_min_ <= kPage ? State::kMirror : State::kOpaque);
  }
  const bool is_last = type == kReplyAck || (type & kReplyError) != 0;
  return EnterState(is_last ? State::kOption : State::kReplies);
}

void NbdHandshake::Decline(uint32_t option) {
  queues_.to_client->Put(kReplyMagic);
  queues_.to_client->Put(option);
  queues_.to_client->Put(kReplyUnsupported);
  queues_.to_client->Put<uint32_t>(0);
}

bool NbdHandshake::Forward(size_t bytes, State next) {
  queues_.to_server->AddBytes(queues_.from_client->data(), bytes);
  queues_.from_client->Drop(bytes);
  return EnterState(next);
}

bool NbdHandshake::EnterState(State next) {
  state_ = next;
  return true;
}

}  // namespace dwcp::relay
