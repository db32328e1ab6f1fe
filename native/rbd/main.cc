// dwcp-rbd-id USER CONF MONITORS POOL NAMESPACE IMAGE: prints "FSID:POOL_ID:IMAGE_ID" of a Ceph
// image, or "missing". Empty arguments mean Ceph's defaults. Exits with 1 if the cluster cannot be
// asked.
//
// It reads the image's id object and never opens the image, so it takes no part in its locking.
// librados is loaded at run time, because only hosts whose QEMU uses Ceph have it.
#include <dlfcn.h>
#include <unistd.h>

#include <cerrno>
#include <cinttypes>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <ctime>
#include <string>

namespace dwcp {
namespace {

[[noreturn]] void Fail(const char* step, const char* why) {
  std::fprintf(stderr, "%s: %s\n", step, why);
  std::_Exit(1);
}

// Skips the destructors of librados, whose threads are still running.
[[noreturn]] void Answer(const std::string& text) {
  std::fputs(text.c_str(), stdout);
  std::fflush(stdout);
  std::_Exit(0);
}

template <typename Result = int, typename... Arguments>
Result Call(const char* name, Arguments... arguments) {
  static void* const library = dlopen("librados.so.2", RTLD_LAZY);
  void* const function = library == nullptr ? nullptr : dlsym(library, name);
  if (function == nullptr) Fail(name, dlerror());
  return reinterpret_cast<Result (*)(Arguments...)>(function)(arguments...);
}

template <typename... Arguments>
void Require(const char* name, Arguments... arguments) {
  const int result = Call(name, arguments...);
  if (result < 0) Fail(name, std::strerror(-result));
}

template <typename... Arguments>
void LookUp(const char* name, Arguments... arguments) {
  const int result = Call(name, arguments...);
  if (result == -ENOENT) Answer("missing");
  if (result < 0) Fail(name, std::strerror(-result));
}

const char* OrNull(const char* text) { return *text == '\0' ? nullptr : text; }

void* Connect(const char* user, const char* conf, const char* monitors) {
  void* cluster = nullptr;
  Require("rados_create", &cluster, OrNull(user));
  // As in QEMU, only a file that was named has to exist.
  const int read = Call("rados_conf_read_file", cluster, OrNull(conf));
  if (read < 0 && *conf != '\0') Fail(conf, std::strerror(-read));
  if (*monitors != '\0') Require("rados_conf_set", cluster, "mon_host", monitors);
  for (const char* file : {"log_file", "admin_socket"})
    Require("rados_conf_set", cluster, file, "");
  Require("rados_connect", cluster);
  return cluster;
}

// librados can connect before it has the monitors' map, and until then reports an fsid of zeros.
std::string Fsid(void* cluster) {
  for (int tries = 0; tries < 300; ++tries, usleep(10'000)) {
    char fsid[64] = {};
    Require("rados_cluster_fsid", cluster, fsid, sizeof fsid);
    if (std::strspn(fsid, "0-") < std::strlen(fsid)) return fsid;
  }
  Fail("rados_cluster_fsid", "the monitors sent no map");
}

std::string Identify(void* cluster, const char* pool_name, const char* space, const char* image) {
  void* pool = nullptr;
  LookUp("rados_ioctx_create", cluster, pool_name, &pool);
  Call<void>("rados_ioctx_set_namespace", pool, space);
  const std::string object = std::string("rbd_id.") + image;
  char id[128] = {};
  uint64_t size = 0;
  time_t changed = 0;
  const std::string old_header = std::string(image) + ".rbd";
  if (Call("rados_stat", pool, old_header.c_str(), &size, &changed) == 0)
    Fail(image, "format 1 has no id");
  // The id follows its length.
  LookUp("rados_read", pool, object.c_str(), id, sizeof id - 1, uint64_t{sizeof(uint32_t)});
  const auto pool_id = Call<int64_t>("rados_ioctx_get_id", pool);
  return Fsid(cluster) + ":" + std::to_string(pool_id) + ":" + id;
}

}  // namespace
}  // namespace dwcp

int main(int count, char** arguments) {
  if (count != 7) {
    std::fprintf(stderr, "usage: dwcp-rbd-id USER CONF MONITORS POOL NAMESPACE IMAGE\n");
    return 2;
  }
  void* const cluster = dwcp::Connect(arguments[1], arguments[2], arguments[3]);
  dwcp::Answer(dwcp::Identify(cluster, arguments[4], arguments[5], arguments[6]));
}
