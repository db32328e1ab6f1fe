// JavaScript bindings for the work on ordinary files that Node lacks, or would do in many turns of
// the event loop. An asynchronous call reports to the `(error, value)` callback that comes last.
#include "binding/file_binding.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <deque>
#include <memory>
#include <string>
#include <system_error>
#include <vector>

#include "binding/own_thread.h"
#include "crypto/sha256.h"
#include "memory/tracking/descriptor.h"

namespace dwcp {
namespace {

constexpr char kThreadName[] = "dwcp-file";

// JavaScript function readWholeFile(fd, done). A read in /proc returns only about a page.
void ReadWholeFile(const Napi::CallbackInfo& info) {
  const int fd = info[0].As<Napi::Number>();
  const auto all = std::make_shared<std::string>();
  const auto run = [fd, all] {
    char piece[64 << 10];
    for (;;) {
      const ssize_t got =
          TEMP_FAILURE_RETRY(pread(fd, piece, sizeof piece, static_cast<off_t>(all->size())));
      if (got == 0) return;
      if (got < 0) throw std::system_error(errno, std::generic_category(), "read");
      all->append(piece, static_cast<size_t>(got));
    }
  };
  RunOnOwnThread(kThreadName, info[1], run, [all](Napi::Env env) -> Napi::Value {
    return Napi::Buffer<char>::Copy(env, all->data(), all->size());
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

// JavaScript function allocateFile(path, offset, length, done). Creates a missing file.
void AllocateFile(const Napi::CallbackInfo& info) {
  const std::string path = info[0].As<Napi::String>();
  const int64_t offset = info[1].As<Napi::Number>();
  const int64_t length = info[2].As<Napi::Number>();
  RunOnOwnThread(kThreadName, info[3], [path, offset, length] {
    const Descriptor file(open(path.c_str(), O_WRONLY | O_CREAT | O_CLOEXEC, 0600), path.c_str());
    if (TEMP_FAILURE_RETRY(fallocate(file.fd(), 0, offset, length)) != 0)
      throw std::system_error(errno, std::generic_category(), path);
  });
}

// JavaScript function hashBytes(bytes, done): answers with their SHA-256.
void HashBytes(const Napi::CallbackInfo& info) {
  const auto bytes = info[0].As<Napi::Uint8Array>();
  const auto digest = std::make_shared<std::string>();
  const auto run = [data = bytes.Data(), count = bytes.ByteLength(), digest] {
    Sha256 hash;
    hash.Add(data, count);
    *digest = hash.Finish();
  };
  RunOnOwnThread(kThreadName, info[1], run, [held = Hold(bytes), digest](Napi::Env env) {
    return Napi::Buffer<char>::Copy(env, digest->data(), digest->size());
  });
}

// JavaScript function acceptFile(from, to, fileBytes, hashedBytes, sha256, done).
void AcceptFile(const Napi::CallbackInfo& info) {
  const std::string from = info[0].As<Napi::String>(), to = info[1].As<Napi::String>();
  const int64_t file_bytes = info[2].As<Napi::Number>(), hashed_bytes = info[3].As<Napi::Number>();
  const auto given = info[4].As<Napi::Buffer<char>>();
  const auto is_intact = std::make_shared<bool>(false);
  const auto run = [=, expected = std::string(given.Data(), given.Length())] {
    const auto require = [&](bool is_done) {
      if (!is_done) throw std::system_error(errno, std::generic_category(), from);
    };
    const Descriptor file(open(from.c_str(), O_RDWR | O_CLOEXEC), from.c_str());
    require(TEMP_FAILURE_RETRY(ftruncate(file.fd(), file_bytes)) == 0);
    // The disk works while the file is hashed.
    (void)sync_file_range(file.fd(), 0, 0, SYNC_FILE_RANGE_WRITE);
    Sha256 hash;
    char piece[64 << 10];
    for (int64_t at = 0, got = 1; got > 0 && at < hashed_bytes; at += got) {
      const auto wanted = static_cast<size_t>(std::min<int64_t>(sizeof piece, hashed_bytes - at));
      got = TEMP_FAILURE_RETRY(pread(file.fd(), piece, wanted, at));
      require(got >= 0);
      hash.Add(piece, static_cast<size_t>(got));
    }
    *is_intact = hash.Finish() == expected;
    if (*is_intact) require(fdatasync(file.fd()) == 0 && rename(from.c_str(), to.c_str()) == 0);
  };
  RunOnOwnThread(kThreadName, info[5], run,
                 [is_intact](Napi::Env env) { return Napi::Boolean::New(env, *is_intact); });
}

}  // namespace

void RegisterFiles(Napi::Env env, Napi::Object exports) {
  exports.Set("readWholeFile", Napi::Function::New<ReadWholeFile>(env));
  exports.Set("allocateFile", Napi::Function::New<AllocateFile>(env));
  exports.Set("hashBytes", Napi::Function::New<HashBytes>(env));
  exports.Set("acceptFile", Napi::Function::New<AcceptFile>(env));
  exports.Set("syncPaths", Napi::Function::New<SyncPaths>(env));
}

}  // namespace dwcp
