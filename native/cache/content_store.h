// The content cache: a size-limited store on disk that maps keyed hashes to pages. Pages are
// appended to segments, and whole segments are evicted, least recently used first. Nothing is
// fsynced: a page torn by a crash fails its hash check and counts as absent.
#pragma once
#include <atomic>
#include <cstdint>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <unordered_map>
#include <vector>

#include "cache/content_key.h"
#include "cache/content_summary.h"
#include "cache/segment_index.h"

namespace dwcp {

// The most segments (pairs of page and index files) in a cache. Each keeps a descriptor open.
constexpr size_t kSegmentsMax = 256;
// The cache's size limit is divided among this many segment files. Eviction deletes a whole
// segment, and so removes only a small part of the cache.
constexpr uint64_t kSegmentsWanted = 32;
constexpr uint64_t kStoreBytesMin = 1u << 20;

struct StoreCounters {
  uint64_t pages = 0, bytes = 0, bytes_max = 0, segments = 0;
  uint64_t hits = 0, misses = 0, corrupt_pages = 0;
  uint64_t stored_pages = 0, evicted_pages = 0, damaged_segments = 0, write_errors = 0;
};

class ContentStore final : public ContentSource {
 public:
  // Throws std::system_error: ENOTUNIQ if another process has locked the directory, EMEDIUMTYPE if
  // it holds another format, EACCES if it belongs to another tenant. Deletes damaged segments.
  static std::shared_ptr<ContentStore> Open(const std::string& directory, uint64_t bytes_max,
                                            std::shared_ptr<const ContentKey> key);
  ~ContentStore() override;

  const std::shared_ptr<const ContentKey>& key() const { return key_; }
  bool Read(const ContentHash& hash, uint8_t* out) override;
  // Whether the page is stored. A hit marks its segment as recently used.
  bool Has(const ContentHash& hash);
  // Only one thread may append at a time. A page already held is not stored again. False when the
  // write to disk fails.
  bool Append(const uint8_t* page, const SegmentEntry& entry);
  // Returns the compact list of cached pages that is sent to peers, as the last call of Summarise
  // computed it.
  std::shared_ptr<const ContentSummary> summary();
  void Summarise();
  StoreCounters counters();

 private:
  struct Segment;
  struct Place {
    std::shared_ptr<Segment> segment;
    uint32_t slot;
  };

  ContentStore(std::string directory, uint64_t bytes_max, std::shared_ptr<const ContentKey> key);
  void Lock();
  void Load();
  void LoadSegment(uint64_t id);
  std::string PathOf(uint64_t id, const char* ending) const;
  void Index(const std::shared_ptr<Segment>& segment, const SegmentEntry& entry, uint32_t slot);
  // Starts a new segment for appending, and evicts old segments to make space for it.
  bool Begin();
  void CloseSegment();
  void EvictOne();
  void Remove(const std::shared_ptr<Segment>& segment);
  uint64_t Bytes() const;

  const std::string directory_;
  const uint64_t bytes_max_;
  const uint32_t segment_pages_;
  const std::shared_ptr<const ContentKey> key_;
  int lock_fd_ = -1;
  std::mutex mutex_;
  std::map<uint64_t, std::shared_ptr<Segment>> segments_;
  std::shared_ptr<Segment> open_;
  // Keyed by the first 8 bytes of the hash. Read verifies the full hash of each page.
  std::unordered_map<uint64_t, Place> places_;
  uint64_t next_id_ = 1;
  uint64_t uses_ = 0;
  StoreCounters counters_;
  std::shared_ptr<const ContentSummary> summary_;
};

}  // namespace dwcp
