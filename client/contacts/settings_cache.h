/* This device's copy of the privacy settings, which client/account/settings.c maintains. */
#ifndef QUIPU_CLIENT_CONTACTS_SETTINGS_CACHE_H
#define QUIPU_CLIENT_CONTACTS_SETTINGS_CACHE_H

#include "client/runtime/runtime.h"

#define TABLE "client/contacts/settings_cache.tbl"
#include "base/codec/schema_declare.inc"

/* Returns all zeros if the settings have never been fetched. */
struct settings_cache settings_cache_read(struct quipu *q);
/* Returns false if the user neither sends read receipts nor sees new ones. The account state
 * decides, so that the server cannot change the setting. The server's copy applies while that has
 * no value: after a registration without a backup, or until a new device has the snapshot. */
bool settings_allow_read_receipts(struct quipu *q);

#endif
