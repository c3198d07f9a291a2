/* The keys and formats of an account's backup (docs/internals/backup.md).
 *
 *   recovery key  23 random bytes, and the first 2 bytes of their SHA-256, as 40 characters of
 *                 Crockford's base32
 *   keys          HKDF-SHA-256(the 23 bytes, "quipu/1 backup"): struct backup_keys, in its order
 *   chunk         a blob (blob.h) under the chunk key, which holds a block of records (archive.h)
 *   chunk name    the first 16 bytes of the HMAC-SHA-256 of those records, before compression
 *   reference     chunk name (16) | ID of the media object (16)
 *   manifest      a chunk whose one record is the references of all other chunks
 *   root          key ID (8) | a blob under the root key, which holds CBOR (notation in fields.h):
 *                 {1 sequence u, 2 time in ms u, 3 messages u, 4 manifest b32, 5 AIK seed b32,
 *                  6 device list epoch u, 7 key log b}; further fields are skipped
 *
 * The root thus authenticates every chunk and their order. */
#ifndef QUIPU_CLIENT_CONTENT_BACKUP_H
#define QUIPU_CLIENT_CONTENT_BACKUP_H

#include "base/proto/backup.h"
#include "client/content/archive.h"
#include "client/content/blob.h"
#include "client/e2ee/account/linking.h"

enum {
	RECOVERY_KEY_LEN = 23,
	RECOVERY_KEY_TEXT_SIZE = 48, /* eight groups of five characters, seven hyphens and a NUL */
	BACKUP_OBJECT_LEN = 16,
	BACKUP_CHUNK_MEAN = 128 << 10, /* bytes of records */
	BACKUP_CHUNK_MAX = 512 << 10,  /* a chunk ends with the record that reaches this size */
	BACKUP_CHUNKS_MAX = 30000,     /* as many as a manifest holds */
};

void recovery_key_format(char text[RECOVERY_KEY_TEXT_SIZE], const uint8_t key[RECOVERY_KEY_LEN]);
/* Ignores case, hyphens and white space, and reads O as 0, and I and L as 1. Returns false if the
 * length or the checksum is wrong. */
bool recovery_key_parse(uint8_t key[RECOVERY_KEY_LEN], const char *text);

struct backup_keys {
	uint8_t id[8], root[PRIM_KEY], chunk[PRIM_KEY], name[PRIM_KEY], boundary[PRIM_KEY];
};
void backup_derive_keys(struct backup_keys *k, const uint8_t recovery_key[RECOVERY_KEY_LEN]);

struct backup_ref {
	uint8_t name[PRIM_MAC];
	uint8_t object[BACKUP_OBJECT_LEN];
};

/* Returns true if a chunk that has reached `size` bytes with this record ends there. That depends
 * on the record rather than on its offset, so a change leaves the other chunks as they are. */
bool backup_ends_chunk(const struct backup_keys *k, struct bytes record, size_t size);
void backup_name_chunk(uint8_t name[PRIM_MAC], const struct backup_keys *k, struct bytes records);
/* Appends the chunk for records from archive_put(). Returns 0 or ERR_TOO_LARGE. */
int backup_encrypt_chunk(const struct backup_keys *k, uint64_t account, struct bytes records,
			 struct rand *r, struct buf *out);
/* Replaces the content of `records`, which the caller wipes. Returns false unless the chunk is
 * authentic and has this name. */
bool backup_decrypt_chunk(const struct backup_keys *k, uint64_t account,
			  const uint8_t name[PRIM_MAC], struct bytes chunk, struct buf *records);

struct backup_root {
	uint64_t sequence; /* rises with each backup under one recovery key */
	uint64_t time_ms;  /* by the clock of the device */
	uint64_t messages;
	struct backup_ref manifest;
	uint8_t aik_seed[SIGN_SEED_LEN];
	uint32_t list_epoch;
	uint8_t key_log[LINKING_KEY_LOG_MAX]; /* see key_log_export() */
	size_t key_log_len;
};
/* Appends at most BACKUP_ROOT_MAX bytes. */
void backup_encrypt_root(const struct backup_keys *k, uint64_t account,
			 const struct backup_root *root, struct rand *r, struct buf *out);
/* Returns 0, ERR_PERM if the root has another key ID, or ERR_CORRUPT. The caller wipes *root. */
int backup_decrypt_root(const struct backup_keys *k, uint64_t account, struct bytes encrypted,
			struct backup_root *root);

/* A backup that a registering device has opened. */
struct backup_choice {
	uint8_t key[RECOVERY_KEY_LEN];
	struct backup_root root;
	bool keeps_identity; /* the root has the identity key of `list`, and is not ahead of it */
	struct devlist list; /* the account's latest device list */
};

#endif
