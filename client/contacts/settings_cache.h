/* This device's copy of the privacy settings, which client/account/settings.c maintains. */
#ifndef QUIPU_CLIENT_CONTACTS_SETTINGS_CACHE_H
#define QUIPU_CLIENT_CONTACTS_SETTINGS_CACHE_H

#include "client/runtime/runtime.h"

#define TABLE "client/contacts/settings_cache.tbl"
#include "base/codec/schema_declare.inc"

/* Returns all zeros if the settings have never been fetched. */
struct settings_cache settings_cache_read(struct quipu *q);
/* Returns the setting for read receipts that the account's devices have last shared. */
bool settings_shared_receipts(struct quipu *q);
/* Returns false if that or this device's copy has read receipts off. The user then neither sends
 * nor sees new ones. */
bool settings_allow_read_receipts(struct quipu *q);

#endif
