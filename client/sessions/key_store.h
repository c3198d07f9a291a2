/* The tables of a device's key store, whose rows are encrypted one by one. */
#ifndef QUIPU_CLIENT_SESSIONS_KEY_STORE_H
#define QUIPU_CLIENT_SESSIONS_KEY_STORE_H

#include "client/sessions/manager.h"
#include "client/store/key_rows.h"

/* Tables of the key store. The comments give the row key as (id, sub), then the value. */
enum sessions_table {
	KEYSTORE_IDENTITY = 1, /* (0, 0): this device's identity */
	KEYSTORE_ACCOUNT_KEY,  /* (0, 0): account identity key seed; primary device only */
	KEYSTORE_KEYRING,      /* (0, 0): private prekeys */
	KEYSTORE_SESSIONS,     /* (account, device): session set */
	KEYSTORE_PEER,	       /* (account, 0): see peers_store_entry() */
	KEYSTORE_DEFERRED,     /* (inbox number, 0): envelope awaiting decryption */
	/* The account's earlier device lists, and the state of their publication (own_keys.c). */
	KEYSTORE_PUBLISHED,
	/* (0, 0): the state key. (1, 0): a linked device's wrapping key. (2, 0): u32 epoch of the
	 * list that has last replaced the state key. See state_key.h. */
	KEYSTORE_STATE_KEY,
	KEYSTORE_GROUP,	     /* (group, 0): group state */
	KEYSTORE_SENDER_KEY, /* (group, 0): own sender key */
	/* (hash of group and account, device): sender keys; (group, 0): the index of those rows */
	KEYSTORE_SENDER_KEYS,
	/* (group, GROUP_ROW_*): what the device derives from the group's history */
	KEYSTORE_GROUP_EPOCHS,
	KEYSTORE_KEY_LOG,    /* (0, 0): the pinned log; see key_log.tbl */
	KEYSTORE_UPLOAD,     /* (upload ID, 0): message awaiting its attachments */
	KEYSTORE_INVITATION, /* (group, 0): invitation */
	/* (0, 0 to 3): chunks of the account state; (1, 0): u64 day of the last snapshot check */
	KEYSTORE_ACCOUNT_STATE,
	KEYSTORE_PENDING_DELTA, /* (outbox ID, 0): message ID (16) and account state delta */
	KEYSTORE_GOSSIP,     /* (account, 0): a tree head from that peer that is not yet checked */
	KEYSTORE_EARLY_KEYS, /* (account, 0): its sender keys for unconfirmed groups */
	KEYSTORE_LABEL,	     /* (start of its path): a label of the key log; see key_log.tbl */
	KEYSTORE_FORMER_IDENTITIES, /* (account, 0): see driver/device_lists.c */
	KEYSTORE_UNPINNED_LIST,	    /* (account, 0): see removals_on_unproven_list() */
	KEYSTORE_SEALED_CHANGE,	    /* (group, epoch in a ring): see groups/replay.c */
	KEYSTORE_USED_LISTS,	    /* (account, 0): see used_lists.c */
	/* Not a table. The number is part of the context (struct vault_context) with which stored
	 * message bodies are encrypted, so that a body cannot be decrypted as a key store row. */
	KEYSTORE_CONTENT = 64,
};

#define SPARE_OFFSET 32 /* added to the table number of a spare copy */

/* Returns the context with which a row is encrypted. It points to `key`. */
struct vault_context sessions_row_context(uint8_t key[12], enum sessions_table t, uint64_t id,
					  uint32_t sub);
/* Encrypts and writes a row of the key store, without syncing. n = 0 deletes the row. */
int sessions_row_put(struct session_manager *m, enum sessions_table t, uint64_t id, uint32_t sub,
		     const void *p, size_t n);
/* Decrypts a row and appends it to `out`. Returns 0, ERR_NOT_FOUND or ERR_CHECKSUM. */
int sessions_row_get(const struct session_manager *m, enum sessions_table t, uint64_t id,
		     uint32_t sub, struct buf *out);
/* Decrypts a row that was read from the store. Returns ERR_NOT_FOUND unless it is in `table`. */
int sessions_decrypt_row(const struct vault *v, const struct client_row *row,
			 enum sessions_table table, struct buf *out);
/* Like sessions_row_get(), but without a session manager. */
int sessions_row_decrypt(const struct key_rows *rows, const struct vault *v, enum sessions_table t,
			 uint64_t id, uint32_t sub, struct buf *out);
void sessions_encrypt_stored(struct session_manager *m, const uint8_t mid[16], const void *p,
			     size_t n, struct buf *out);
/* Returns true if m->rows holds the table. The others are read from the store on demand. */
bool sessions_table_is_cached(uint8_t table);
/* Writes an encrypted row to m->rows and to the store, with its spare copy if it has one. */
int sessions_write_row(struct session_manager *m, const struct client_row *row);
bool sessions_table_has_spare(uint8_t table);
void sessions_write_spare(struct session_manager *m, struct client_row row);
/* Returns a description of a table's rows for the user, or NULL. */
const char *sessions_table_content(uint8_t table);

#endif
