/* Commands, queries and responses of the key service (docs/internals/encryption.md).
 *
 * An account's shard stores its signed device lists (base/proto/devlist.h) and the prekeys
 * (base/proto/prekey.h) with which other devices start X3DH or PQXDH sessions. Each one-time
 * prekey is handed out at most once. Its ID must exceed all earlier ones of the device, so a
 * repeated upload cannot restore a used key. */
#ifndef QUIPU_SERVICES_KEYS_KEYS_H
#define QUIPU_SERVICES_KEYS_KEYS_H

#include "base/proto/devlist.h"
#include "base/proto/keylog_proof.h"
#include "services/operation.h"

#define KEYS_TOKEN_LEN 16
#define KEYS_ONE_TIME_MAX 200  /* one-time prekeys stored per device */
#define KEYS_KEM_MAX 40	       /* one-time post-quantum (KEM) prekeys stored per device */
#define KEYS_ONE_TIME_LOW 25   /* below this number the device is notified, once */
#define KEYS_KEM_LOW 6	       /* the same for KEM prekeys */
#define KEYS_CLAIMS_KEPT 16    /* recent claims per device that can be retried */
#define KEYS_KEM_CLAIMS_KEPT 4 /* those whose retry also receives the same KEM key */
#define KEYS_ADDRESSED_MAX 16  /* devices that one send may address */
#define KEYS_CHECK_MAX 15      /* accounts in one keys_check */
#define KEYS_KNOWN_LEN 16      /* each has its ID (u64) and the first 8 bytes of its list's hash */
#define KEYS_DEQUEUE_MAX 64    /* labels in one keys_log_dequeue */
#define KEYS_ENTRIES_MAX 1024  /* entries in one keys_log_entries */
#define KEYS_LABEL_MAX (KEYLOG_LABEL_SIZE - 1)

/* Returns the key that selects the shard of a label's account or number. */
uint64_t keys_label_shard_key(const char *text);

#define TABLE "services/keys/keys.tbl"
#include "services/operation_declare.inc"

/* Decodes the first list of a response, without verifying it. Returns false if there is none. */
static inline bool keys_first_list(const struct keys_get_lists_response *res, struct devlist *out)
{
	struct bytes lists = res->lists;
	struct keys_signed_list first;

	return keys_signed_list_next(&lists, &first) &&
	       !devlist_decode(out, first.list.data, first.list.len, NULL);
}

extern const struct service_ops keys_service;

#endif
