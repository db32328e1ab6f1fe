// The small system calls that the guard's parts share.
#pragma once
#include <dirent.h>
#include <fcntl.h>
#include <unistd.h>

#include <climits>
#include <cstdint>
#include <cstdio>
#include <ctime>
#include <string>
#include <string_view>
#include <vector>

#include "memory/tracking/descriptor.h"

namespace dwcp {

// Includes the time for which the host was suspended.
inline uint64_t NowUs() {
  timespec now{};
  clock_gettime(CLOCK_BOOTTIME, &now);
  return static_cast<uint64_t>(now.tv_sec) * 1'000'000 + static_cast<uint64_t>(now.tv_nsec) / 1000;
}

inline void Log(const std::string& line) { std::fprintf(stderr, "%s\n", line.c_str()); }

// For a step whose failure must not keep the guard from the next one. Returns whether it worked.
template <typename Step>
bool LogFailure(Step step) {
  try {
    step();
    return true;
  } catch (const std::exception& error) {
    Log(error.what());
    return false;
  }
}

[[noreturn]] inline void ThrowErrno(const std::string& what) {
  throw std::system_error(errno, std::generic_category(), what);
}

inline bool StartsWith(std::string_view text, std::string_view start) {
  return text.substr(0, start.size()) == start;
}

inline bool EndsWith(std::string_view text, std::string_view end) {
  return text.size() >= end.size() && text.substr(text.size() - end.size()) == end;
}

// Whether `path` is `directory`, or lies below it.
inline bool IsWithin(const std::string& path, const std::string& directory) {
  return directory == "/" || path == directory || StartsWith(path, directory + '/');
}

inline std::string ParentOf(const std::string& path) { return path.substr(0, path.rfind('/')); }

inline std::string BaseName(const std::string& path) { return path.substr(path.rfind('/') + 1); }

// Leaves out empty pieces.
inline std::vector<std::string> Split(std::string_view text,
                                      std::string_view separators = " \t\n") {
  std::vector<std::string> pieces;
  for (size_t at = 0; (at = text.find_first_not_of(separators, at)) != std::string_view::npos;) {
    at += pieces.emplace_back(text.substr(at, text.find_first_of(separators, at) - at)).size();
  }
  return pieces;
}

// The functions below return nothing for a file or process that is gone. They throw if the kernel
// gives any other reason, because not knowing must never pass for "gone".
inline void RequireGone(const std::string& what) {
  if (errno != ENOENT && errno != ESRCH) ThrowErrno(what);
}

inline std::string ReadText(const std::string& path) {
  const int fd = open(path.c_str(), O_RDONLY | O_CLOEXEC);
  if (fd < 0) return RequireGone(path), "";
  const Descriptor file(fd, "open");
  std::string text;
  char piece[4096];
  for (ssize_t bytes; (bytes = read(fd, piece, sizeof piece)) != 0;) {
    if (bytes < 0) return RequireGone(path), "";
    text.append(piece, static_cast<size_t>(bytes));
  }
  return text;
}

inline std::string ReadLink(const std::string& path) {
  char target[PATH_MAX];
  const ssize_t bytes = readlink(path.c_str(), target, sizeof target);
  if (bytes < 0) return RequireGone(path), "";
  return {target, static_cast<size_t>(bytes)};
}

// Leaves out the names that start with a dot.
inline std::vector<std::string> ListDirectory(const std::string& path) {
  std::vector<std::string> names;
  DIR* directory = opendir(path.c_str());
  if (directory == nullptr) return RequireGone(path), names;
  while (const dirent* entry = readdir(directory)) {
    if (entry->d_name[0] != '.') names.emplace_back(entry->d_name);
  }
  closedir(directory);
  return names;
}

}  // namespace dwcp
