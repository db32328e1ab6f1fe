// Preloaded into libvirtd, so that it takes the directories in LAB_SHARED (separated by colons) for
// NFS. libvirt treats the owners of images differently there.
#include <dlfcn.h>
#include <linux/magic.h>
#include <sys/vfs.h>

#include <cstdlib>
#include <cstring>

namespace {

// libvirtd would pass the variable on to QEMU and to hooks.
__attribute__((constructor)) void stay_in_libvirtd() { unsetenv("LD_PRELOAD"); }

bool is_shared(const char* path) {
  for (const char* at = getenv("LAB_SHARED"); at != nullptr && *at != '\0';) {
    const size_t length = strcspn(at, ":");
    if (strncmp(path, at, length) == 0 && (path[length] == '/' || path[length] == '\0'))
      return true;
    at += length + (at[length] == ':');
  }
  return false;
}

}  // namespace

extern "C" int statfs64(const char* path, struct statfs64* out) noexcept {
  static const auto real = reinterpret_cast<decltype(&statfs64)>(dlsym(RTLD_NEXT, "statfs64"));
  const int result = real(path, out);
  if (result == 0 && is_shared(path)) out->f_type = NFS_SUPER_MAGIC;
  return result;
}
