/* Helpers for REST handlers. If a function that takes a request fails, it has already sent the
 * error response, and the handler only has to clean up and return. */
#ifndef QUIPU_GATEWAY_REST_REST_H
#define QUIPU_GATEWAY_REST_REST_H

#include "gateway/auth/registration.h"
#include "gateway/http/http.h"
#include "gateway/limits/rate_limit.h"
#include "services/account/account.h"

#include <jansson.h>

/* Parses the body as a JSON object without duplicate keys. The caller releases the result with
 * json_decref(). Returns NULL on error. */
json_t *rest_parse_body(struct http_req *r);

/* Returns a string field of at most `max` bytes, borrowed from `o`. Returns NULL on error or if
 * an optional field is absent; r->status distinguishes the two. */
const char *rest_get_string(struct http_req *r, json_t *o, const char *name, size_t max,
			    bool required);

/* Decodes a base64url field of exactly n bytes. Returns false on error. */
bool rest_get_fixed(struct http_req *r, json_t *o, const char *name, uint8_t *out, size_t n);

/* Parses a body whose only content is the base64url field `name`. Returns the decoded bytes, which
 * the request owns, or NULL on error. */
const struct buf *rest_parse_bytes(struct http_req *r, const char *name);

/* Writes a Unix time as an RFC 3339 string in UTC, with whole seconds. */
void rest_put_time(struct json_writer *w, const char *name, uint64_t wall_ms);
/* Responds with 200 and the frame as JSON, or with 500 if it cannot be encoded. */
void rest_reply_frame(struct http_req *r, const struct wire *w);

/* Parses a nonzero account or group ID of 16 lowercase hex digits. */
bool rest_parse_id(const char *s, uint64_t *id);

/* Parses r->param as an account ID. Returns false on error. */
bool rest_parse_account(struct http_req *r, uint64_t *account);

/* Responds with 400. */
void rest_bad_request(struct http_req *r, const char *detail);

/* Returns the device that the request's access token names. */
struct caller rest_caller(const struct http_req *r);

/* Returns the cluster epoch: see shard_client_epoch(). */
uint32_t rest_cluster_epoch(const struct http_req *r);

/* Runs an operation (services/operation.h), and charges a command to the caller's write rate.
 *
 * The callback receives `r` and the shard's response. If there is no response, or the write rate is
 * exceeded, the request fails without a callback. A NULL callback responds with 204 or an error. */
void rest_call(struct http_req *r, struct op_call op);

/* Like rest_call(), for an operation with a SHARD target. */
void rest_call_shard(struct http_req *r, uint32_t shard, struct op_call op);

/* Responds with an error and returns true, unless `status` is ST_OK. */
bool rest_failed(struct http_req *r, int status);

/* Like rest_failed(), for a command that carries r->signed_counter. If a later signed request has
 * overtaken it, the response is a new challenge, so that a device that still waits repeats it. */
bool rest_signed_failed(struct http_req *r, int status);

/* Ends r->call as rest_call() does. */
router_cb rest_complete;

/* Allocates a call to the shard that owns `id` and stores it in r->call. The callback finds the
 * request in c->arg. Returns NULL if too many calls are open. */
struct router_call *rest_begin_call(struct http_req *r, uint64_t id, router_cb *cb);

/* Releases r->call from within its callback. The result stays valid until the callback returns.
 * Fails if `err` is nonzero. */
bool rest_end_call(struct http_req *r, int err);

/* Queries whether the device in the access token is still active. `cb` passes its result to
 * rest_device_is_active(). */
void rest_check_device(struct http_req *r, void (*cb)(void *, const struct account_get_response *));

/* Fails unless a response has ST_OK and the device epoch of the access token. */
bool rest_device_is_active(struct http_req *r, int status, uint32_t epoch);

/* Proposes the send in r->call and charges it to the caller's write rate. Handlers use this
 * instead of router_propose(). Returns false after responding with 429 `rate` (only for the
 * first command of a request) or 503 `busy`; the call is released in that case. */
bool rest_submit(struct http_req *r);

/* Takes a token from the bucket of the n-byte `key`. If the bucket is empty, responds with 429
 * and Retry-After and returns false. */
bool rest_limit(struct http_req *r, const struct rate_limit *limit, const void *key, size_t n);

/* Sets *key to the Idempotency-Key header, or to NULL if it is absent. Returns false if it is
 * invalid. */
bool rest_idempotency_key(struct http_req *r, const char **key);

/* Responds with 503 and returns true if this process is known to have a wrong key. */
bool rest_refuse_wrong_key(struct http_req *r);

/* Returns true if log.key and number.key may be used (gateway/routing/key_check.h). Otherwise it
 * fails, or asks shard 0 and then runs the route's handler again. Call it before any effect. */
bool rest_require_keys(struct http_req *r);

/* Like rest_require_keys(), but fails with 404 if registration by phone number is disabled. */
bool rest_require_registration(struct http_req *r, const struct registration *reg);

/* Like rest_limit(), keyed by the caller's account or device. */
bool rest_limit_account(struct http_req *r, const struct rate_limit *limit);
bool rest_limit_device(struct http_req *r, const struct rate_limit *limit);

/* Like rest_limit(), keyed by http_address(). Exempt clients always pass. */
bool rest_limit_address(struct http_req *r, const struct rate_limit *limit);

/* Sets whether the account's phone number can be discovered, then responds with 204. */
void rest_update_discovery(struct http_req *r, bool discoverable, uint64_t settings_version);

/* Writes the "seal" of a registration to r->json. */
struct auth_registration;
void rest_put_seal(struct http_req *r, const struct auth_registration *registration);

/* Issues an access token and writes "token" and "expires_in" (in seconds) to r->json. */
void rest_put_token(struct http_req *r, uint64_t account, uint32_t device, uint32_t epoch);

#endif
