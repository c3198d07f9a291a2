/* What handlers of REST calls share: the body, a call to a shard, limits, problems that
 * say more.  Each function that can fail has then answered the request. */
#ifndef QUIPU_GATEWAY_REST_REST_H
#define QUIPU_GATEWAY_REST_REST_H

#include "gateway/http/http.h"
#include "gateway/limits.h"

#include <jansson.h>

/* The body, an object without double members (json_decref()); NULL: answered. */
json_t *rest_body(struct http_req *r);
/* Text of at most `max` bytes; NULL: answered where `needed`, or absent. */
const char *rest_text(struct http_req *r, json_t *o, const char *name, size_t max, bool needed);
/* Exactly n bytes from a member in base64url; false: answered. */
bool rest_fixed(struct http_req *r, json_t *o, const char *name, uint8_t *out, size_t n);
/* The same of any length, appended to r->keep. */
bool rest_bytes(struct http_req *r, json_t *o, const char *name);
/* Bytes as a value of the answer, in quotes. */
void rest_put_bytes(struct http_req *r, const void *p, size_t n);
/* Responds with 200 and the frame as JSON, or with 500 if it cannot be encoded. */
void rest_reply_frame(struct http_req *r, const struct wire *w);
/* 16 hex digits, not 0. */
bool rest_id(const char *s, uint64_t *id);
/* 400 with a sentence. */
void rest_bad(struct http_req *r, const char *why);

/* A call for the shard of `id`, r->call from here on; NULL: answered. */
struct route_call *rest_call(struct http_req *r, uint64_t id, route_cb *cb);
/* In its callback: give it back.  `res` is borrowed from it and stays good until the
 * handler returns.  false: no answer of the shard, and the request has one. */
bool rest_came(struct http_req *r, int err);
/* The same, and where the shard refused the request has that for an answer. */
bool rest_done(struct http_req *r, int err, const struct result *res);
/* The first step of a call with a token: is the device still the one that it names?
 * Then rest_done() for what the callback of this got. */
void rest_own(struct http_req *r, route_cb *cb);
bool rest_is_own(struct http_req *r, int err, const struct result *res);
/* Proposes the command in r->call and charges it to the caller's byte rate. Handlers use this
 * instead of route_propose(). Returns false after responding with 429 `rate` (only for the
 * first command of a request) or 503 `busy`; the call is released in that case. */
bool rest_submit(struct http_req *r);
/* Propose a command of a family (services/service.tbl) to the shard of `account`;
 * `bytes` are copied. */
void rest_propose(struct http_req *r, enum cmd_type type, uint64_t account, uint32_t device,
		  const struct buf *bytes, route_cb *cb);
/* Ask a family; key_len <= QUERY_KEY_MAX. */
void rest_query(struct http_req *r, enum query_type type, uint64_t account, uint32_t device,
		const void *key, size_t key_len, route_cb *cb);

/* Take a permit of a limit (limits.h) for a key, or for the client's address; false:
 * answered with 429 `rate` {bucket} and Retry-After.  http_address() defines the address
 * and which clients are exempt. */
bool rest_limit(struct http_req *r, const struct limit *b, const void *key, size_t n);
/* The request's Idempotency-Key, NULL: none.  false: it is no such key; answered. */
bool rest_key(struct http_req *r, const char **key);
/* The answer has how one stands to this limit, unless another has fewer permits left. */
void rest_left(struct http_req *r, const struct limit *b, const struct limit_left *left);
bool rest_limit_address(struct http_req *r, const struct limit *b);

/* discovery.c: let the account's number be found or not, as its settings have it now;
 * then 204. */
void rest_show_number(struct http_req *r, uint32_t settings);

/* Access token of a device, as members of the answer: "token" and "expires_in", which
 * is in seconds. */
void rest_put_token(struct http_req *r, uint64_t account, uint32_t device, uint32_t epoch);

#endif
