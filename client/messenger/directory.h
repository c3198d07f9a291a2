/* JSON of the calls to the key directory (docs/reference/protocol.md), and nothing else: bytes in
 * it are base64url, and mean what base/proto/devlist.h and base/proto/prekey.h say. */
#ifndef QUIPU_CLIENT_MESSENGER_DIRECTORY_H
#define QUIPU_CLIENT_MESSENGER_DIRECTORY_H

#include "base/buf.h"
#include "base/proto/devlist.h"
#include "base/err.h"
#include "base/crypto/tlog.h"

#include <stdbool.h>
#include <stdint.h>

/* PUT /v1/devices/list, PUT /v1/keys */
void directory_put_list(struct buf *body, const struct buf *list);
void directory_put_keys(struct buf *body, const struct buf *prekeys);
/* POST /v1/keys/{account}/take */
void directory_take(struct buf *body, const uint32_t *devices, unsigned n);

/* POST /v1/groups, /v1/groups/{group}/changes; and the change that is in such a body. */
void directory_post_change(struct buf *body, const struct buf *change, uint64_t seen);
int directory_change(const void *json, size_t n, void (*item)(void *arg, const void *p, size_t n),
		     void *arg);
/* The problem of a change that was not made on top of the last one: that one's number and hash.
 * ERR_FORMAT: another problem. */
int directory_last_change(const char *json, size_t n, uint32_t *epoch, uint8_t hash[SHA256_LEN]);
/* GET /v1/groups/{group}/changes */
int directory_changes(const char *json, size_t n, void (*item)(void *arg, const void *p, size_t n),
		      void *arg);

/* GET /v1/groups/{group}/messages: appends the body of the record. Returns ERR_FORMAT if
 * it is missing or longer than CLIENT_BODY_MAX. */
int directory_body(const void *json, size_t n, struct buf *body);

/* GET /v1/keys/{account}: the signed lists, oldest first.  ERR_FORMAT; what `item` gets
 * is borrowed. */
int directory_lists(const char *json, size_t n, void (*item)(void *arg, const void *p, size_t n),
		    void *arg);
/* GET /v1/transparency/search (base/proto/keylog.h).  Released also after an error. */
struct directory_search {
	struct buf head, proof, list; /* list: the newest; empty: there is none */
	uint8_t key[32];
};
int directory_search(const char *json, size_t n, struct directory_search *s);
void directory_search_release(struct directory_search *s);
/* GET /v1/transparency/consistency: at most TLOG_PROOF_MAX hashes. */
int directory_growth(const char *json, size_t n, tlog_hash *hashes, unsigned *count);
/* The answer to a take: bundles. */
int directory_bundles(const char *json, size_t n, void (*item)(void *arg, const void *p, size_t n),
		      void *arg);
/* And what else it says: of which list, and which devices have published nothing, at most
 * DEVLIST_DEVICES_MAX.  One that was asked for and is in neither was removed. */
int directory_empty(const char *json, size_t n, uint32_t *epoch, uint32_t *devices,
		    unsigned *count);
/* GET /v1/keys/count */
int directory_count(const char *json, size_t n, unsigned *one_time, unsigned *kem);

#endif
