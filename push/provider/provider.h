/* Interface between push/provider/push.c and the push providers (APNs, FCM and Web Push).
 *
 * push_send() creates a request, which starts in the next event loop iteration. push.c selects
 * a server and checks its circuit breaker. It then obtains a credential, parking the request if
 * one must be fetched, and has the provider build the HTTP request and classify the response.
 * It retries once after a rejected credential and once after a broken connection.
 *
 * Everything runs on one event loop. */
#ifndef QUIPU_PUSH_PROVIDER_PROVIDER_H
#define QUIPU_PUSH_PROVIDER_PROVIDER_H

#include "base/clock.h"
#include "base/map.h"
#include "base/os/fetch.h"
#include "base/server/conf.h"
#include "push/provider/address_key.h"
#include "push/provider/circuit_breaker.h"
#include "push/provider/push.h"
#include "push/provider/webpush_crypto.h"

#define PUSH_HOST_MAX 253
#define PUSH_KINDS 4		    /* size of arrays indexed by enum push_kind */
#define PUSH_AUTH_BACKOFF_MS 300000 /* backoff after an authentication failure */
#define PUSH_COLLAPSE "inbox"	    /* collapse key: a device shows only the newest alert */

/* A cached Authorization header. */
struct credential {
	char *header;			/* the complete header line, or NULL */
	uint64_t issued_ms, expires_ms; /* validity period, in Unix time */
	unsigned serial;		/* distinguishes successive credentials in this process */
};

struct push_server {
	char *name; /* base URL */
	struct circuit_breaker breaker;
	struct credential cred; /* Web Push only: VAPID token for this origin */
	unsigned in_flight;	/* requests in flight */
	bool responded;		/* has responded at least once */
	uint64_t used_ms;	/* Web Push only: last use, for LRU eviction */
};

struct push {
	struct push_providers remote;
	const struct conf *conf;
	struct clock *clock;
	struct rand *rand;
	struct fetch *fetch; /* connection pool for APNs and FCM */
	/* Web Push has a separate pool because its servers are chosen by clients, who could
	 * exhaust the pool. */
	struct fetch *fetch_web;
	void *timer;			  /* uv_timer_t, freed by its close callback */
	void *keys[PUSH_KINDS];		  /* per provider; NULL if it is not configured */
	struct list queued, parked, sent; /* requests: new; awaiting a credential; in flight */
	unsigned n_jobs;
	struct push_server apple[2], google; /* apple: production, sandbox */
	struct map web;			     /* hash of the origin -> struct push_server */
	/* Requests in flight to Web Push servers that have never responded. */
	unsigned n_unproven;
	struct push_address_keys address_keys;
	bool uses_address_keys;		 /* push_load_address_keys() has been called */
	uint64_t next_decryption_log_ms; /* monotonic; limits the rate of the log event */
	unsigned last_credential;	 /* the last credential.serial that was assigned */
};

struct push_request {
	struct list link;
	struct push *push;
	struct push_job *job;
	const struct push_provider *provider;
	struct push_server *server; /* set once the circuit breaker admits the request */
	struct fetch_req http;
	char *url, *headers[FETCH_HEADERS_MAX];
	unsigned n_headers;
	struct buf body;
	struct buf endpoint; /* push_send_stored(): the plaintext that job->endpoint points into */
	char *failure;	     /* push_send_stored(): the reason why decryption failed, or NULL */
	unsigned credential; /* serial number of the credential that was sent */
	bool renewed, reconnected; /* already retried with a new credential; on a new connection */
	uint64_t sent_us;
};

struct provider_result {
	enum {
		PROVIDER_SENT,
		PROVIDER_GONE,		 /* the endpoint is no longer valid */
		PROVIDER_REJECTED,	 /* permanent failure of this notification */
		PROVIDER_THROTTLED,	 /* this device is throttled, but the server is healthy */
		PROVIDER_UNAVAILABLE,	 /* counts against the circuit breaker */
		PROVIDER_RECONNECT,	 /* retry immediately on another connection */
		PROVIDER_BAD_CREDENTIAL, /* retry with a new credential */
		PROVIDER_AUTH_FAILED,	 /* the operator must correct the configuration */
	} kind;
	uint32_t retry_ms;	 /* minimum delay before the job is retried */
	uint32_t retry_after_ms; /* the Retry-After header, or 0 */
	uint64_t gone_ms; /* PROVIDER_GONE: Unix time since which the endpoint is invalid, or 0 */
	char reason[64];  /* short description; never contains the device token */
};

struct push_provider {
	const char *name;
	/* Loads the keys named in the [push] settings. Leaves *keys NULL if the provider is not
	 * configured. Errors name the setting. */
	int (*load)(struct push *p, void **keys, struct err *e);
	void (*unload)(struct push *p, void *keys);
	/* Returns the endpoint's server, or NULL if it has too many requests in flight. */
	struct push_server *(*select_server)(struct push *p, const struct push_endpoint *endpoint);
	/* Returns the credential, or NULL while one is being fetched. The provider then calls
	 * push_unpark() when the fetch completes. */
	const struct credential *(*get_credential)(struct push_request *req);
	void (*build_request)(struct push_request *req);
	void (*parse_response)(struct push_request *req, unsigned status, const struct buf *body,
			       struct provider_result *result);
	/* Discards the request's credential if it is still the current one. Returns false if a
	 * new credential would not help. */
	bool (*renew)(struct push_request *req);
	int renewal_failure; /* result to report if renewing the credential does not help */
};
extern const struct push_provider push_apns, push_fcm, push_web;

/* ---- Helpers for providers (push/provider/push.c)
 * ------------------------------------------------- */

/* Sets the URL of the request. */
void push_request_set_url(struct push_request *req, const char *fmt, ...)
	__attribute__((format(printf, 2, 3)));

/* Adds a header line. A request has at most FETCH_HEADERS_MAX. */
void push_request_add_header(struct push_request *req, const char *fmt, ...)
	__attribute__((format(printf, 2, 3)));

/* Writes the notification ID as 32 hex digits and a NUL. */
void push_request_format_id(const struct push_request *req, char out[33]);

/* Returns true if the credential is set and valid at Unix time now_ms. */
bool credential_is_valid(const struct credential *c, uint64_t now_ms);

/* Replaces the credential. Takes ownership of `header`. */
void credential_set(struct push *p, struct credential *c, char *header, uint64_t now_ms,
		    uint64_t lifetime_ms);

/* Wipes and frees the header. */
void credential_clear(struct credential *c);

/* Resumes the provider's parked requests if `result` is NULL, and otherwise fails them with it. */
void push_unpark(struct push *p, const struct push_provider *provider,
		 const struct provider_result *result);

/* Sets the kind of a result and formats its reason. */
void provider_result_set(struct provider_result *result, int kind, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));

/* ---- URLs and settings ------------------------------------------------------------------- */

/* Returns the length of the URL's origin, https://host[:port], or 0 if the URL is invalid. The
 * default port is excluded (RFC 6454, section 6.2). Plain HTTP is valid only for loopback
 * hosts. */
size_t push_url_origin(const char *url, size_t n);

/* Validates a configured provider URL. Plain HTTP requires push.allow_private_hosts. Returns 0
 * or ERR_CONFIG. */
int push_url_check(const struct push *p, const char *url, struct err *e);

/* Returns a copy of `url` without a trailing slash. The caller frees it. */
char *push_server_name(const char *url);

/* Reads the secret file at `path`. Errors are prefixed with `setting`. */
int push_read_secret(const char *setting, const char *path, struct buf *out, struct err *e);

#endif
