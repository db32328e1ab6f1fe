#include "disk/link_contents.h"

#include <algorithm>
#include <utility>

namespace dwcp::disk {

void LinkContents::Install(ContentExchange* exchange) {
  exchange->Set(nullptr, std::make_shared<LinkContents>());
}

std::shared_ptr<LinkContents> LinkContents::Of(ContentExchange* exchange) {
  return static_cast<LinkContents*>(exchange->source())->shared_from_this();
}

void LinkContents::ShareCache(ContentExchange* exchange, std::shared_ptr<ContentStore> store) {
  const auto contents = Of(exchange);
  Parts parts = *contents->parts();
  if (parts.cache == store) return;
  parts.cache = store;
  contents->set_parts(parts);
  exchange->Share(std::move(store));
  exchange->Set(exchange->filter(), contents);
}

void LinkContents::ShareDisk(ContentExchange* exchange, std::weak_ptr<const DiskContents> disk) {
  const auto contents = Of(exchange);
  Parts parts = *contents->parts();
  auto& disks = parts.disks;
  const auto is_gone = [](const auto& each) { return each.expired(); };
  disks.erase(std::remove_if(disks.begin(), disks.end(), is_gone), disks.end());
  disks.push_back(std::move(disk));
  // This object tells the sender which pages the peer already has. It is displaced from that role
  // whenever the peer sends a filter of the pages in its cache. If that has happened, keep the
  // peer's filter as one of this object's sources, and then reinstall this object.
  if (exchange->filter() != contents) parts.peer_cache = exchange->filter();
  contents->set_parts(parts);
  exchange->Set(contents, contents);
}

bool LinkContents::Read(const ContentHash& hash, uint8_t* out) {
  const auto now = parts();
  for (const auto& each : now->disks) {
    if (const auto disk = each.lock(); disk && disk->Read(hash, out)) return true;
  }
  return now->cache != nullptr && now->cache->Read(hash, out);
}

bool LinkContents::Holds(const uint8_t* bytes, PageCrc crc, ContentHash* hash) {
  const auto now = parts();
  for (const auto& each : now->disks) {
    if (const auto disk = each.lock(); disk && disk->Name(bytes, crc, hash)) return true;
  }
  return now->peer_cache != nullptr && now->peer_cache->Holds(bytes, crc, hash);
}

void LinkContents::Refused() {
  if (const auto filter = parts()->peer_cache) filter->Refused();
}

}  // namespace dwcp::disk
