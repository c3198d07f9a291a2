/* Wake-ups: how a device that is not connected learns that there is something in its
 * inbox.  Nobody on the way learns more than that: not who wrote, nor what.
 *
 *	push_send(p, j)   -> j->done(j, PUSH_SENT ...), once, later, never inside the call
 *	push_cancel(j)       nobody waits for the outcome any more
 *
 * Who carries them
 *   apns  Apple, HTTP/2: POST /3/device/TOKEN, provider tokens by ES256
 *         (developer.apple.com, "Sending notification requests to APNs")
 *   fcm   Google, HTTP v1: POST /v1/projects/ID/messages:send, OAuth 2.0 by a service
 *         account's RS256 assertion (RFC 7523)
 *   web   any push service: RFC 8030, encrypted by RFC 8188 and 8291, VAPID by RFC 8292
 *
 * What arrives.  ID is the job's, 32 hex digits; a badge that is not known is left out.
 *   apns  {"aps": {"alert": {"loc-key": "QUIPU_INBOX"}, "sound": "default",
 *         "mutable-content": 1, "badge": N}, "quipu": ID}; when not urgent, of push type
 *         background, {"aps": {"content-available": 1}, "quipu": ID}
 *   fcm   data {"quipu": ID, "badge": "N"}
 *   web   {"quipu": ID, "badge": N}, decrypted by the browser
 *
 * Tries that may help are made here: a new credential, a connection that broke.  What
 * needs time is the caller's: PUSH_LATER says how long.  A repeat has the same id, and
 * carriers show it as the same alert.  A server that fails is left alone for a while
 * (push/circuit_breaker.h): jobs for it come back as PUSH_LATER at once, without having been out. */
#ifndef QUIPU_PUSH_PUSH_H
#define QUIPU_PUSH_PUSH_H

#include "base/buf.h"
#include "base/err.h"
#include "base/list.h"

#include <stdbool.h>
#include <stdint.h>

#define PUSH_PLACE_MAX 2560 /* bytes of a place */
#define PUSH_JOBS_MAX 4096  /* given to carriers and not done; then ERR_FULL */

enum push_kind { PUSH_APNS = 1, PUSH_FCM = 2, PUSH_WEB = 3 };
#define PUSH_SANDBOX 1u /* apns: of a development build */

/* Where a device can be woken, as it registered (PUT /v1/push) and as it stands in the
 * log: kind u8, flags u8, topic lv, token lv, and of PUSH_WEB p256dh 65, auth 16. */
struct push_place {
	enum push_kind kind;
	uint8_t flags;
	const char *topic;	       /* apns: the app's bundle id; else empty */
	const char *token;	       /* apns: hex; fcm: its own; web: the endpoint, https
				    (http on loopback: for tests, with push.allow_private_hosts) */
	uint32_t topic_len, token_len; /* <= 255, <= 2048; no NUL behind them */
	const uint8_t *p256dh;	       /* 65: a point on P-256, uncompressed */
	const uint8_t *auth;	       /* 16 */
};
/* ERR_INVALID, with a sentence for who registered, when something is wrong with it. */
int push_place_check(const struct push_place *p, struct err *e);
/* Appends; `p` has passed push_place_check(). */
void push_place_put(struct buf *out, const struct push_place *p);
/* Borrows from the bytes.  ERR_FORMAT for what push_place_put() does not write. */
int push_place_get(struct push_place *p, const void *bytes, size_t n, struct err *e);

enum push_outcome {
	PUSH_SENT,
	PUSH_GONE,    /* the place is no more: forget it, if it was registered before
			 gone_ms (Unix time; 0: whenever) */
	PUSH_REFUSED, /* this one never gets there, by whatever try: `why` */
	PUSH_LATER,   /* the same again in retry_ms */
};

struct push_job {
	/* The caller's, borrowed until done() or push_cancel(). */
	struct push_place place;
	uint8_t id[16]; /* stable: repeats have the same */
	bool urgent;	/* shown at once; else when it suits the device */
	uint32_t badge; /* unread messages; UINT32_MAX: not known */
	uint32_t ttl_s; /* carriers drop it after that */
	/* `why`: for people and metrics, without the token; empty with PUSH_SENT. */
	void (*done)(struct push_job *j, enum push_outcome o, uint32_t retry_ms, uint64_t gone_ms,
		     const char *why);
	void *arg;
	/* push's */
	struct list link;
	void *priv[4];
};

struct clock;
struct conf;
struct push;
struct rand;

/* `loop`: uv_loop_t.  Which carriers there are, and with which credentials, says [push]
 * of `conf`, borrowed until push_close().  Every failure names the setting or file. */
int push_open(struct push **out, void *loop, const struct conf *conf, struct clock *clock,
	      struct rand *rand, struct err *e);
/* Credentials from their files again: all of them, or an error and none. */
int push_reload(struct push *p, struct err *e);
bool push_has(const struct push *p, enum push_kind kind);
/* Are its servers left alone now?  Of Web Push, whose servers clients name: most of them. */
bool push_rests(const struct push *p, enum push_kind kind);
/* What browsers must subscribe with (RFC 8292, 3.2): 65 bytes; false: no [push] for web. */
bool push_web_key(const struct push *p, uint8_t out[65]);
/* ERR_FULL, or ERR_NOT_FOUND where there is no carrier of that kind: no done() then. */
int push_send(struct push *p, struct push_job *j);
void push_cancel(struct push_job *j);
/* What is under way gets no done(). */
void push_close(struct push *p);

#endif
