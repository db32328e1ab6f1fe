// JavaScript bindings for the work on ordinary files that Node lacks, or would do in many turns of
// the event loop. An asynchronous call reports to the `(error, value)` callback that comes last.
#include "binding/file_binding.h"

#include <fcntl.h>
#include <openssl/evp.h>
#include <openssl/sha.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <deque>
#include <functional>
#include <memory>
#include <string>
#include <system_error>
#include <vector>

#include "binding/own_thread.h"
#include "memory/tracking/descriptor.h"

namespace dwcp {
namespace {

constexpr char kThreadName[] = "dwcp-file";

// JavaScript function inspectFile(fd): returns the file's size and whether it is locked.
Napi::Value InspectFile(const Napi::CallbackInfo& info) {
  const int fd = info[0].As<Napi::Number>();
  struct flock lock = {};
  lock.l_type = F_WRLCK;
  Napi::Object facts = Napi::Object::New(info.Env());
  facts.Set("isLocked", fcntl(fd, F_OFD_GETLK, &lock) == 0 && lock.l_type != F_UNLCK);
  facts.Set("sizeBytes", static_cast<double>(lseek(fd, 0, SEEK_END)));
  return facts;
}

// Passes up to `count` bytes of the file to `take`. A read in /proc returns only about a page.
template <typename Take>
void ReadRange(int fd, uint64_t offset, uint64_t count, Take take) {
  uint8_t piece[64 << 10];
  while (count > 0) {
    const ssize_t got =
        pread(fd, piece, std::min<uint64_t>(count, sizeof piece), static_cast<off_t>(offset));
    if (got == 0) return;
    if (got < 0 && errno == EINTR) continue;
    if (got < 0) throw std::system_error(errno, std::generic_category(), "read");
    take(piece, static_cast<size_t>(got));
    offset += static_cast<uint64_t>(got);
    count -= static_cast<uint64_t>(got);
  }
}

// Runs `produce` on a thread of its own, and answers with its bytes in a Buffer.
void AnswerWithBytes(const Napi::Value& done, std::function<std::vector<uint8_t>()> produce) {
  const auto bytes = std::make_shared<std::vector<uint8_t>>();
  const auto answer = [bytes](Napi::Env env) -> Napi::Value {
    return Napi::Buffer<uint8_t>::Copy(env, bytes->data(), bytes->size());
  };
  RunOnOwnThread(
      kThreadName, done, [bytes, produce] { *bytes = produce(); }, answer);
}

// JavaScript function readWholeFile(fd, done).
void ReadWholeFile(const Napi::CallbackInfo& info) {
  const int fd = info[0].As<Napi::Number>();
  AnswerWithBytes(info[1], [fd] {
    std::vector<uint8_t> all;
    ReadRange(fd, 0, UINT64_MAX, [&](const uint8_t* piece, size_t count) {
      all.insert(all.end(), piece, piece + count);
    });
    return all;
  });
}

void RequireHashed(bool is_hashed) {
  if (!is_hashed) throw std::system_error(ENOTSUP, std::generic_category(), "SHA-256");
}

// JavaScript function hashSamples(fd, prefix, offsets, sampleBytes, done).
void HashSamples(const Napi::CallbackInfo& info) {
  const int fd = info[0].As<Napi::Number>();
  const std::string prefix = info[1].As<Napi::String>();
  const auto given = info[2].As<Napi::Array>();
  std::vector<uint64_t> offsets;
  for (uint32_t i = 0; i < given.Length(); i++)
    offsets.push_back(given.Get(i).As<Napi::Number>().Int64Value());
  const uint32_t sample_bytes = info[3].As<Napi::Number>();
  AnswerWithBytes(info[4], [fd, prefix, offsets, sample_bytes] {
    const std::unique_ptr<EVP_MD_CTX, decltype(&EVP_MD_CTX_free)> hash(EVP_MD_CTX_new(),
                                                                       EVP_MD_CTX_free);
    RequireHashed(hash != nullptr && EVP_DigestInit_ex(hash.get(), EVP_sha256(), nullptr) == 1);
    const auto add = [&](const void* bytes, size_t count) {
      RequireHashed(EVP_DigestUpdate(hash.get(), bytes, count) == 1);
    };
    add(prefix.data(), prefix.size());
    for (const uint64_t offset : offsets) ReadRange(fd, offset, sample_bytes, add);
    std::vector<uint8_t> digest(SHA256_DIGEST_LENGTH);
    RequireHashed(EVP_DigestFinal_ex(hash.get(), digest.data(), nullptr) == 1);
    return digest;
  });
}

// JavaScript function skipHole(fd, offset, done).
void SkipHole(const Napi::CallbackInfo& info) {
  const int fd = info[0].As<Napi::Number>();
  const auto offset = std::make_shared<off_t>(info[1].As<Napi::Number>().Int64Value());
  const auto run = [fd, offset] {
    // The size comes first, so that data which is appended meanwhile does not count as a hole.
    const off_t size = lseek(fd, 0, SEEK_END);
    off_t end = lseek(fd, *offset, SEEK_DATA);
    if (end < 0 && errno == ENXIO) end = size;
    // After any other error the storage cannot tell, and everything counts as data.
    *offset = std::max(*offset, end);
  };
  RunOnOwnThread(kThreadName, info[2], run, [offset](Napi::Env env) -> Napi::Value {
    return Napi::Number::New(env, static_cast<double>(*offset));
  });
}

// JavaScript function syncPaths(paths, done): makes files or directories durable.
void SyncPaths(const Napi::CallbackInfo& info) {
  const auto given = info[0].As<Napi::Array>();
  std::vector<std::string> paths;
  for (uint32_t i = 0; i < given.Length(); i++) paths.push_back(given.Get(i).As<Napi::String>());
  RunOnOwnThread(kThreadName, info[1], [paths] {
    std::deque<Descriptor> files;
    for (const std::string& path : paths) {
      files.emplace_back(open(path.c_str(), O_RDONLY | O_CLOEXEC), path.c_str());
      // With the data of all files under way, the first fsync commits the journal for all.
      (void)sync_file_range(files.back().fd(), 0, 0, SYNC_FILE_RANGE_WRITE);
    }
    for (size_t i = 0; i < files.size(); i++) {
      if (fsync(files[i].fd()) != 0)
        throw std::system_error(errno, std::generic_category(), paths[i]);
    }
  });
}

}  // namespace

void RegisterFiles(Napi::Env env, Napi::Object exports) {
  exports.Set("inspectFile", Napi::Function::New<InspectFile>(env));
  exports.Set("readWholeFile", Napi::Function::New<ReadWholeFile>(env));
  exports.Set("hashSamples", Napi::Function::New<HashSamples>(env));
  exports.Set("skipHole", Napi::Function::New<SkipHole>(env));
  exports.Set("syncPaths", Napi::Function::New<SyncPaths>(env));
}

}  // namespace dwcp
