// Combines a link's sources for deduplicating pages: first the disks that are migrated over the
// link, then the content cache.
#pragma once
#include <memory>
#include <vector>

#include "disk/disk_contents.h"
#include "engine/content_exchange.h"

namespace dwcp::disk {

class LinkContents final : public ContentSource,
                           public ContentFilter,
                           public std::enable_shared_from_this<LinkContents> {
 public:
  // Install, ShareCache and ShareDisk require the engine's lock. Call Install first, before the
  // link has any stream.
  static void Install(ContentExchange* exchange);
  static void ShareCache(ContentExchange* exchange, std::shared_ptr<ContentStore> store);
  // Adds a disk as a source of pages. The pointer is weak, so the disk is used only until its owner
  // drops it.
  static void ShareDisk(ContentExchange* exchange, std::weak_ptr<const DiskContents> disk);

  bool Read(const ContentHash& hash, uint8_t* out) override;
  bool Holds(const uint8_t* bytes, PageCrc crc, ContentHash* hash) override;
  void Refused() override;

 private:
  struct Providers {
    std::vector<std::weak_ptr<const DiskContents>> disks;
    std::shared_ptr<ContentSource> cache;
    std::shared_ptr<ContentFilter> peer_cache;
  };
  static std::shared_ptr<LinkContents> Of(ContentExchange* exchange);
  std::shared_ptr<const Providers> providers() const { return std::atomic_load(&providers_); }
  void set_providers(const Providers& providers) {
    std::atomic_store(&providers_, std::make_shared<const Providers>(providers));
  }

  // Replaced atomically as a whole, because encoding and receiving threads read it without the
  // engine's lock.
  std::shared_ptr<const Providers> providers_ = std::make_shared<const Providers>();
};

}  // namespace dwcp::disk
