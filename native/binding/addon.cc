// The addon's only entry: each component registers its own exports.
#include <napi.h>

#include "binding/cache_wrap.h"
#include "binding/codec_binding.h"
#include "binding/disk_binding.h"
#include "binding/engine/engine_binding.h"
#include "binding/file_binding.h"
#include "binding/memory/memory_binding.h"
#include "binding/process_binding.h"
#include "binding/qemu_binding.h"
#include "binding/rdma_binding.h"
#include "binding/relay_binding.h"
#include "binding/socket_binding.h"
#include "binding/storage_binding.h"
#include "binding/storage_call_binding.h"

static Napi::Object Init(Napi::Env env, Napi::Object exports) {
  dwcp::RegisterMemory(env, exports);
  dwcp::RegisterEngine(env, exports);
  dwcp::RegisterQemu(env, exports);
  dwcp::RegisterCodec(env, exports);
  dwcp::RegisterCache(env, exports);
  dwcp::RegisterRdma(env, exports);
  dwcp::RegisterRelay(env, exports);
  dwcp::RegisterDisk(env, exports);
  dwcp::RegisterFiles(env, exports);
  dwcp::RegisterStorage(env, exports);
  dwcp::RegisterStorageCalls(env, exports);
  dwcp::RegisterSockets(env, exports);
  dwcp::RegisterProcesses(env, exports);
  return exports;
}

NODE_API_MODULE(dwcp, Init)
