/* Sends push notifications, which alert an offline device to new records in its inbox. A
 * notification reveals neither the sender nor the content.
 *
 * The providers and their payloads follow. ID is the notification ID in hex. An unknown badge
 * count is omitted.
 *
 *   APNs      {"aps": {"alert": {"loc-key": "QUIPU_INBOX"}, "sound": "default",
 *                      "mutable-content": 1, "badge": N}, "quipu": ID}
 *             If not urgent: {"aps": {"content-available": 1}, "quipu": ID}
 *   FCM       data message {"quipu": ID, "badge": "N"}
 *   Web Push  {"quipu": ID, "badge": N, "call": true}, encrypted for the browser.
 *             "call" is present only if a call is among the new records.
 *
 * This module retries only when an immediate retry can help: after a rejected credential or a
 * broken connection. Otherwise it reports PUSH_RETRY and the caller schedules the retry. While
 * a server's circuit breaker is open, its jobs complete with PUSH_RETRY without being sent.
 *
 * Call all functions from the event loop that was passed to push_open(). */
#ifndef QUIPU_PUSH_PROVIDER_PUSH_H
#define QUIPU_PUSH_PROVIDER_PUSH_H

#include "base/buf.h"
#include "base/err.h"
#include "base/list.h"

#include <stdint.h>

#define PUSH_ENDPOINT_MAX 2560 /* maximum size of an encoded endpoint */
#define PUSH_JOBS_MAX 4096     /* maximum number of unfinished jobs */

enum push_kind { PUSH_APNS = 1, PUSH_FCM = 2, PUSH_WEB = 3 };
#define PUSH_SANDBOX 1u /* APNs only: the token belongs to a development build */

/* The address that a device registered with PUT /v1/push. push/provider/endpoint.c describes its
 * encoding. */
struct push_endpoint {
	enum push_kind kind;
	uint8_t flags;
	const char *topic; /* APNs: the app's bundle ID; otherwise empty */
	/* APNs: hex device token. FCM: registration token. Web Push: subscription URL. */
	const char *token;
	/* At most 255 and 2048; the strings are not NUL-terminated. */
	uint32_t topic_len, token_len;
	const uint8_t *p256dh; /* Web Push: uncompressed P-256 public key, 65 bytes */
	const uint8_t *auth;   /* Web Push: authentication secret, 16 bytes */
};
/* Validates an endpoint. Returns 0, or ERR_INVALID with a message suitable for the client. */
int push_endpoint_validate(const struct push_endpoint *p, struct err *e);

/* Appends the encoding of a validated endpoint to `out`. */
void push_endpoint_encode(struct buf *out, const struct push_endpoint *p);

/* Decodes and validates an endpoint, which then points into `bytes`. Returns 0 or ERR_FORMAT. */
int push_endpoint_decode(struct push_endpoint *p, const void *bytes, size_t n, struct err *e);

enum push_outcome {
	PUSH_SENT,
	/* The endpoint is no longer valid. Remove it if gone_ms is 0 or if it was registered
	 * before gone_ms (Unix time). */
	PUSH_GONE,
	PUSH_REJECTED, /* permanent failure; do not retry */
	PUSH_RETRY,    /* temporary failure; retry after retry_ms */
};

/* Return the names that the API, metrics and spans use. The argument must be valid. */
const char *push_kind_name(enum push_kind kind);
const char *push_outcome_name(enum push_outcome outcome);

struct push_job {
	/* Its strings must remain valid until done() or push_cancel(). */
	struct push_endpoint endpoint;
	uint8_t id[16]; /* the same for every retry of a notification */
	bool urgent;	/* show immediately; otherwise deliver in the background */
	bool call;	/* a call is among the new records */
	uint32_t badge; /* unread messages, or UINT32_MAX if unknown */
	uint32_t ttl_s; /* how long the provider may store the notification */
	/* `reason` describes a failure and never contains the device token. It is empty for
	 * PUSH_SENT. */
	void (*done)(struct push_job *job, enum push_outcome outcome, uint32_t retry_ms,
		     uint64_t gone_ms, const char *reason);
	void *arg;
	struct push_request *request; /* private to push.c */
};

struct clock;
struct conf;
struct push;
struct push_address_keys;
struct rand;

/* Loads the providers that are configured in the [push] settings. `loop` is a uv_loop_t. `conf`
 * is borrowed until push_close(). Errors name the setting or file at fault. */
int push_open(struct push **out, void *loop, const struct conf *conf, struct clock *clock,
	      struct rand *rand, struct err *e);

/* Reloads all key files and resets the circuit breakers. On error, all previous keys remain in
 * use. */
int push_reload(struct push *p, struct err *e);

/* Loads the keys that encrypt endpoints (push/provider/address_key.h). push_reload() then reloads
 * them too. Returns 0 or an error of push_address_keys_load(). */
int push_load_address_keys(struct push *p, struct err *e);

/* Returns those keys. They change with each reload. */
const struct push_address_keys *push_address_keys(const struct push *p);

/* Returns true if the provider is configured. */
bool push_has_provider(const struct push *p, enum push_kind kind);

/* The providers that a process can send to. */
struct push_providers {
	uint8_t kinds;	     /* bit 1 << kind for each enum push_kind */
	uint8_t web_key[65]; /* the VAPID public key, if kinds has PUSH_WEB */
};

/* Returns the providers of this process. A process without the push role has none. */
struct push_providers push_local_providers(const struct push *p);

/* Returns the providers for which devices may register: the local ones if there are any, and
 * otherwise those last passed to push_set_remote_providers(). */
struct push_providers push_available_providers(const struct push *p);

/* Records the providers of the cluster's push processes (push/remote.h). */
void push_set_remote_providers(struct push *p, const struct push_providers *providers);

/* Returns true if a circuit breaker of the provider is open. For Web Push, whose servers are
 * chosen by clients, more than half must be open. */
bool push_is_backing_off(const struct push *p, enum push_kind kind);

/* Copies the VAPID public key with which browsers subscribe (RFC 8292, section 3.2). Returns
 * false if Web Push is not configured. */
bool push_web_key(const struct push *p, uint8_t out[65]);

/* Submits a job, which the caller keeps alive until it completes. On success, done() runs
 * exactly once, after this call has returned. Returns 0, ERR_FULL at PUSH_JOBS_MAX, or
 * ERR_NOT_FOUND if the provider is not configured. */
int push_send(struct push *p, struct push_job *job);

/* Like push_send(), but sets job->endpoint from an endpoint as the log stores it, which is not
 * needed after the call. If decryption fails, the job completes with PUSH_RETRY, so the
 * notification is sent once the key has been corrected. An endpoint that cannot be decoded may come
 * from a newer version, and yields ERR_NOT_FOUND. */
int push_send_stored(struct push *p, struct push_job *job, const uint8_t *stored, size_t n);

/* Abandons a job without calling done(). The notification may still be delivered. */
void push_cancel(struct push_job *job);

/* Cancels all jobs and frees `p`, which may be NULL. */
void push_close(struct push *p);

#endif
