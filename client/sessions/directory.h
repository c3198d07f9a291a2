/* Encodes the JSON requests, and parses the responses, of the REST endpoints for the key
 * directory, key transparency and groups (docs/reference/protocol.md). Binary fields are
 * base64url.
 *
 * Encoders append to `body`. Parsers return 0 or ERR_FORMAT and verify no signatures. The bytes
 * passed to an `item` callback are valid only during the call. */
#ifndef QUIPU_CLIENT_SESSIONS_DIRECTORY_H
#define QUIPU_CLIENT_SESSIONS_DIRECTORY_H

#include "base/buf.h"
#include "base/proto/devlist.h"
#include "base/err.h"

#include <stdint.h>

/* Encode the bodies of PUT /v1/devices/list and PUT /v1/keys. */
void directory_encode_list(struct buf *body, const struct buf *list);
void directory_encode_keys(struct buf *body, const struct buf *prekeys);

/* Encodes the body of POST /v1/keys/{account}/take, which claims prekeys. */
void directory_encode_claim(struct buf *body, const uint32_t *devices, unsigned n);

/* Encode and parse the body of POST /v1/groups or /v1/groups/{group}/changes. `seen` is the
 * device's Lamport clock. */
void directory_encode_change(struct buf *body, const struct buf *change, uint64_t seen);
int directory_parse_change(const void *json, size_t n,
			   void (*item)(void *arg, const void *p, size_t n), void *arg);

/* Encode the body of POST /v1/groups/{group}/replay, and parse its response. */
void directory_encode_replay(struct buf *body, struct bytes change, const uint8_t *seal,
			     uint64_t seen);
int directory_parse_replay(struct bytes json, uint32_t *epoch, bool *blocked);
/* Parses the field of a response that has the seals of its group changes. */
int directory_parse_seals(struct bytes json, const char *field, struct buf *seals);

/* Parses the epoch and hash of the group's latest change from a conflict response. */
int directory_parse_last_change(const char *json, size_t n, uint32_t *epoch,
				uint8_t hash[SHA256_LEN]);

/* Parses the response to GET /v1/groups/{group}/changes. Sets *complete if the page ends with the
 * group's latest change. */
int directory_parse_changes(const char *json, size_t n, bool *complete,
			    void (*item)(void *arg, const void *p, size_t n), void *arg);

/* GET /v1/groups/{group}/messages: appends the body of the record. Returns ERR_FORMAT if
 * it is missing or longer than CLIENT_BODY_MAX. */
int directory_parse_body(const void *json, size_t n, struct buf *body);

/* The response to GET /v1/transparency/search. Release it even if parsing fails. */
struct directory_search {
	struct buf proof;
	struct buf head; /* the signed tree head; without it, the remaining fields are zeros */
	uint8_t key[32]; /* the log's public key */
	uint8_t signature[64];	/* over the request's nonce */
	uint64_t lost_since_ms; /* after a restore; 0 if unknown */
	uint32_t shards;
	uint8_t quorum;
	struct buf witnesses; /* their verifier keys, each with a varint length */
};
/* Appends the device lists to `lists`, each with a varint length. */
int directory_parse_search(struct bytes json, struct directory_search *s, struct buf *lists);
void directory_search_release(struct directory_search *s);

/* Parses the prekey bundles in the response to a claim. */
int directory_parse_bundles(const char *json, size_t n,
			    void (*item)(void *arg, const void *p, size_t n), void *arg);

/* Parses, from the same response, the device list epoch and up to DEVLIST_DEVICES_MAX devices
 * that have no prekeys. A requested device that is neither here nor among the bundles was
 * removed. */
int directory_parse_empty_devices(const char *json, size_t n, uint32_t *epoch, uint32_t *devices,
				  unsigned *count);

/* Parses up to DEVLIST_DEVICES_MAX removed devices from the "device-mismatch" response to PUT
 * /v1/devices/list. */
int directory_parse_extra_devices(const char *json, size_t n, uint32_t *devices, unsigned *count);
/* Parses the epoch of the server's list, 0 if it has none, from a 409 response to that request.
 * Fails for "device-mismatch". */
int directory_parse_list_epoch(const char *json, size_t n, uint32_t *epoch);

/* Parses the response to GET /v1/keys/count. */
int directory_parse_count(const char *json, size_t n, unsigned *one_time, unsigned *kem);

/* Returns true if an error response is a problem (RFC 9457) of this type. */
bool directory_is_problem(const char *json, size_t n, const char *type);
/* Returns the cluster epoch that a response names, or 0. */
uint64_t directory_cluster_epoch(const char *json, size_t n);

#endif
