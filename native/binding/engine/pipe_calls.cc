// The engine's calls for pipes. Writes and reads take a Turn, because a Guard would idle every I/O
// thread once per chunk. Only this thread closes transfers, so none is freed during such a call.
#include <errno.h>

#include "binding/engine/arguments.h"
#include "binding/engine/engine_wrap.h"
#include "engine/transfer/pipe_transfer.h"

namespace dwcp {

// openPipe(link, transferId, epoch, windowBytes, isWriter)
Napi::Value EngineWrap::OpenPipe(const Napi::CallbackInfo& info) {
  const TransferName name = Name(info, 1);
  const uint64_t window_bytes = ToUint64(info, 3);
  const bool is_writer = info[4].ToBoolean();
  Engine::Guard guard(engine_.get());
  Link* link = engine_->link(Int(info, 0));
  if (link == nullptr) return HandleOrErrno(info.Env(), -EBADF);
  const int handle = engine_->NextHandle();
  const bool added =
      is_writer
          ? link->AddSender(std::make_unique<PipeSender>(link, handle, name, window_bytes))
          : link->AddReceiver(std::make_unique<PipeReceiver>(link, handle, name, window_bytes));
  return HandleOrErrno(info.Env(), added ? handle : -ENOSPC);
}

// writePipe(transfer, pieces): returns the number of bytes taken.
Napi::Value EngineWrap::WritePipe(const Napi::CallbackInfo& info) {
  const auto array = info[1].As<Napi::Array>();
  std::vector<iovec> pieces;
  size_t bytes = 0;
  for (uint32_t i = 0; i < array.Length() && bytes < kPipeChunkBytesMax; i++) {
    auto piece = array.Get(i).As<Napi::Uint8Array>();
    pieces.push_back({piece.Data(), piece.ByteLength()});
    bytes += piece.ByteLength();
  }
  Engine::Turn turn(engine_.get());
  auto* sender = dynamic_cast<PipeSender*>(engine_->sender(Int(info, 0)));
  const size_t taken = sender == nullptr || bytes == 0 ? 0 : sender->Write(pieces);
  return Napi::Number::New(info.Env(), static_cast<double>(taken));
}

// readPipe(transfer, into): returns the number of bytes read.
Napi::Value EngineWrap::ReadPipe(const Napi::CallbackInfo& info) {
  auto into = info[1].As<Napi::Uint8Array>();
  Engine::Turn turn(engine_.get());
  auto* receiver = dynamic_cast<PipeReceiver*>(engine_->receiver(Int(info, 0)));
  const size_t count = receiver == nullptr ? 0 : receiver->Read(into.Data(), into.ByteLength());
  return Napi::Number::New(info.Env(), static_cast<double>(count));
}

}  // namespace dwcp
