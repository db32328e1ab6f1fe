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
  Providers providers = *contents->providers();
  if (providers.cache == store) return;
  providers.cache = store;
  contents->set_providers(providers);
  exchange->Share(std::move(store));
  exchange->Set(exchange->filter(), contents);
}

void LinkContents::ShareDisk(ContentExchange* exchange, std::weak_ptr<const DiskContents> disk) {
  const auto contents = Of(exchange);
  Providers providers = *contents->providers();
  auto& disks = providers.disks;
  const auto is_gone = [](const auto& each) { return each.expired(); };
  disks.erase(std::remove_if(disks.begin(), disks.end(), is_gone), disks.end());
  disks.push_back(std::move(disk));
  // This object tells the sender which pages the peer already has. It is displaced from that role
  // whenever the peer sends a filter of the pages in its cache. If that has happened, keep the
  // peer's filter as one of this object's sources, and then reinstall this object.
  if (exchange->filter() != contents) providers.peer_cache = exchange->filter();
  contents->set_providers(providers);
  exchange->Set(contents, contents);
}

bool LinkContents::Read(const ContentHash& hash, uint8_t* out) {
  const auto now = providers();
  for (const auto& each : now->disks) {
    if (const auto disk = each.lock(); disk && disk->Read(hash, out)) return true;
  }
  return now->cache != nullptr && now->cache->Read(hash, out);
}

bool LinkContents::Holds(const uint8_t* bytes, PageCrc crc, ContentHash* hash) {
  const auto now = providers();
  for (const auto& each : now->disks) {
    if (const auto disk = each.lock(); disk && disk->Name(bytes, crc, hash)) return true;
  }
  return now->peer_cache != nullptr && now->peer_cache->Holds(bytes, crc, hash);
}

void LinkContents::Refused() {
  if (const auto filter = providers()->peer_cache) filter->Refused();
}

}  // namespace dwcp::disk
