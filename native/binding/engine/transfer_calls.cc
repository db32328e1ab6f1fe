// The engine's calls for transfers of pages, and of a local socket's bytes.
#include <errno.h>
#include <fcntl.h>

#include "binding/engine/arguments.h"
#include "binding/engine/engine_wrap.h"
#include "binding/memory/digest_binding.h"
#include "binding/memory/digest_key.h"
#include "binding/memory/page_set_wrap.h"
#include "binding/memory/region_wrap.h"
#include "engine/local_socket.h"
#include "engine/transfer/byte_transfer.h"

namespace dwcp {
namespace {

// `local` is a socket path or a file descriptor. Returns the path, or "" for a descriptor.
std::string PathOf(const Napi::Value& local) {
  return local.IsString() ? local.As<Napi::String>().Utf8Value() : std::string();
}

// Duplicates the descriptor, so that the connection survives when JavaScript closes its own.
int Duplicate(const Napi::Value& local) {
  const int fd = fcntl(local.As<Napi::Number>().Int32Value(), F_DUPFD_CLOEXEC, 3);
  return fd < 0 ? -errno : fd;
}

// Nodes from 64 on are left out.
uint64_t NodeBitsOf(const Napi::Array& nodes) {
  uint64_t bits = 0;
  for (uint32_t i = 0; i < nodes.Length(); i++) {
    const uint32_t node = nodes.Get(i).As<Napi::Number>().Uint32Value();
    if (node < 64) bits |= uint64_t{1} << node;
  }
  return bits;
}

}  // namespace

Napi::Value EngineWrap::SendPages(const Napi::CallbackInfo& info) {
  std::shared_ptr<Region> region = RegionWrap::From(info[3]).pages();
  if (!region->mapped() && region->queue() == nullptr)
    throw Napi::TypeError::New(info.Env(), "the region can only receive pages");
  PageDigester digester = DigesterOf(info[6]);
  Engine::Guard guard(engine_.get());
  Link* link = engine_->link(Int(info, 0));
  if (link == nullptr) return HandleOrErrno(info.Env(), -EBADF);
  const int handle = engine_->NextHandle();
  auto sender = std::make_unique<PageSender>(link, handle, Name(info, 1), link->window_bytes(),
                                             std::move(region), std::move(digester));
  const std::string profile = info[4].As<Napi::String>();
  if (profile == "v1") {
    sender->UsePolicy({CodecPolicy::Kind::kFixed, {Codec::kZstd, 3}});
    sender->UseOneStream();
  }
  if (info[5].As<Napi::Boolean>()) sender->AllowZeroCopy();
  if (info[7].IsNumber()) sender->LimitHashedPages(info[7].As<Napi::Number>().Uint32Value());
  const bool added = link->AddSender(std::move(sender));
  return HandleOrErrno(info.Env(), added ? handle : -ENOSPC);
}

Napi::Value EngineWrap::ReceivePages(const Napi::CallbackInfo& info) {
  std::shared_ptr<Region> region = RegionWrap::From(info[3]).pages();
  PageDigester digester = DigesterOf(info[5]);
  Engine::Guard guard(engine_.get());
  Link* link = engine_->link(Int(info, 0));
  if (link == nullptr) return HandleOrErrno(info.Env(), -EBADF);
  const int handle = engine_->NextHandle();
  auto receiver = std::make_unique<PageReceiver>(link, handle, Name(info, 1), link->window_bytes(),
                                                 std::move(region), std::move(digester));
  if (info[4].As<Napi::Boolean>()) receiver->AllowZeroCopyWrites();
  if (info[6].As<Napi::Boolean>()) receiver->StartEmpty();
  receiver->PreferNumaNodes(NodeBitsOf(info[7].As<Napi::Array>()));
  const bool added = link->AddReceiver(std::move(receiver));
  return HandleOrErrno(info.Env(), added ? handle : -ENOSPC);
}

// Returns false if the memory could not be deregistered, so the peer might still write to it.
Napi::Value EngineWrap::RevokePages(const Napi::CallbackInfo& info) {
  Engine::Guard guard(engine_.get());
  Receiver* receiver = engine_->receiver(Int(info, 0));
  return Napi::Boolean::New(info.Env(), receiver == nullptr || receiver->Revoke());
}

Napi::Value EngineWrap::SendBytes(const Napi::CallbackInfo& info) {
  const std::string path = PathOf(info[3]);
  Engine::Guard guard(engine_.get());
  Link* link = engine_->link(Int(info, 0));
  if (link == nullptr) return HandleOrErrno(info.Env(), -EBADF);
  const int fd = path.empty() ? Duplicate(info[3]) : ListenLocal(path);
  if (fd < 0) return HandleOrErrno(info.Env(), fd);
  const int handle = engine_->NextHandle();
  auto sender =
      std::make_unique<ByteSender>(link, handle, Name(info, 1), ToUint64(info, 4), fd, path);
  if (info[5].As<Napi::Boolean>()) sender->AllowCompression();
  const bool added = link->AddSender(std::move(sender));
  return HandleOrErrno(info.Env(), added ? handle : -ENOSPC);
}

Napi::Value EngineWrap::ReceiveBytes(const Napi::CallbackInfo& info) {
  const std::string path = PathOf(info[3]);
  Engine::Guard guard(engine_.get());
  Link* link = engine_->link(Int(info, 0));
  if (link == nullptr) return HandleOrErrno(info.Env(), -EBADF);
  const int fd = path.empty() ? Duplicate(info[3]) : ConnectLocal(path);
  if (fd < 0) return HandleOrErrno(info.Env(), fd);
  const int handle = engine_->NextHandle();
  const bool added = link->AddReceiver(std::make_unique<ByteReceiver>(
      link, handle, Name(info, 1), ToUint64(info, 4), fd, path.empty()));
  return HandleOrErrno(info.Env(), added ? handle : -ENOSPC);
}

void EngineWrap::WriteReturn(const Napi::CallbackInfo& info) {
  const auto bytes = info[1].As<Napi::Uint8Array>();
  Engine::Guard guard(engine_.get());
  auto* sender = dynamic_cast<ByteSender*>(engine_->sender(Int(info, 0)));
  if (sender != nullptr) sender->WriteReturn(bytes.Data(), bytes.ByteLength());
}

Napi::Value EngineWrap::SendBatch(const Napi::CallbackInfo& info) {
  PageSet& pages = PageSetWrap::From(info[1]).set();
  Engine::Turn turn(engine_.get());
  auto* sender = dynamic_cast<PageSender*>(engine_->sender(Int(info, 0)));
  if (sender == nullptr) return HandleOrErrno(info.Env(), -EBADF);
  if (pages.page_count() != sender->page_count()) return HandleOrErrno(info.Env(), -EINVAL);
  return HandleOrErrno(info.Env(), sender->Send(pages) ? 0 : -ENOSPC);
}

// forgetSent(transfer, firstPage, pageCount)
void EngineWrap::ForgetSent(const Napi::CallbackInfo& info) {
  Engine::Turn turn(engine_.get());
  auto* sender = dynamic_cast<PageSender*>(engine_->sender(Int(info, 0)));
  if (sender != nullptr) sender->ForgetSent(ToUint64(info, 1), ToUint64(info, 2));
}

// isWritten(transfer, sequence): whether all pages of the chunks up to `sequence` are written to
// the destination. Null if the transfer is closed.
Napi::Value EngineWrap::HasWrittenUpTo(const Napi::CallbackInfo& info) {
  Engine::ReadGuard read_guard(engine_.get());
  const auto* receiver = dynamic_cast<PageReceiver*>(engine_->receiver(Int(info, 0)));
  if (receiver == nullptr) return info.Env().Null();
  return Napi::Boolean::New(info.Env(), receiver->HasWrittenUpTo(ToUint64(info, 1)));
}

Napi::Value EngineWrap::DigestTable(const Napi::CallbackInfo& info) {
  Engine::Guard guard(engine_.get());
  auto* receiver = dynamic_cast<PageReceiver*>(engine_->receiver(Int(info, 0)));
  if (receiver == nullptr) return info.Env().Null();
  return WrapDigestTable(info.Env(), receiver->digests().Share(info[1].ToBoolean()));
}

// takeWrittenChunks(transfer, into): adds the pages received since the last call to the PageSet
// `into`. Returns false if the transfer is closed.
Napi::Value EngineWrap::TakeReceivedPages(const Napi::CallbackInfo& info) {
  PageSet& pages = PageSetWrap::From(info[1]).set();
  // A Guard would wait for every chunk that is being written, and hold up all others meanwhile.
  Engine::Turn turn(engine_.get());
  auto* receiver = dynamic_cast<PageReceiver*>(engine_->receiver(Int(info, 0)));
  if (receiver == nullptr) return Napi::Boolean::New(info.Env(), false);
  if (pages.page_count() != receiver->digests().size()) {
    throw Napi::RangeError::New(info.Env(), "the page set and the region differ in size");
  }
  receiver->TakeReceivedPages(&pages);
  return Napi::Boolean::New(info.Env(), true);
}

void EngineWrap::CloseTransfer(const Napi::CallbackInfo& info) {
  Engine::Guard guard(engine_.get());
  engine_->CloseTransfer(Int(info, 0));
}

}  // namespace dwcp
