/* What push.c and the carriers share.  A job's way through them:
 *
 *	push_send()    a trip, which the next turn of the loop begins
 *	server()       whom it goes to; his gate is open, or it is for later
 *	ready()        is there a credential?  If not, the trip is parked until there is
 *	write()        the request
 *	read()         what the answer means
 *	settle()       once more with a new credential or connection, or done()
 *
 * One loop, no threads. */
#ifndef QUIPU_PUSH_PROVIDER_PROVIDER_H
#define QUIPU_PUSH_PROVIDER_PROVIDER_H

#include "base/clock.h"
#include "base/conf.h"
#include "base/os/fetch.h"
#include "base/map.h"
#include "push/circuit_breaker.h"
#include "push/push.h"
#include "push/provider/webpush_crypto.h"

#define PUSH_HOST_MAX 253
#define PUSH_KINDS 4	      /* enum push_kind, and 0 */
#define PUSH_LOCKED_MS 300000 /* rest after "we do not know you" */
#define PUSH_COLLAPSE "inbox" /* a device shows one alert, the newest */

/* What stands in a request to say who we are. */
struct credential {
	char *field;		    /* "Authorization: ..."; NULL: none yet */
	uint64_t made_ms, until_ms; /* Unix time; a new one is made after that */
	unsigned no;		    /* of this process, to know it again */
};

struct server {
	char *name; /* for people: the origin */
	struct gate gate;
	struct credential cred; /* web: for this server alone */
	unsigned open;		/* trips to it */
	bool proven;		/* it has answered once */
	uint64_t used_ms;	/* web: who was used last stays longest */
};

struct push {
	const struct conf *conf;
	struct clock *clock;
	struct rand *rand;
	struct fetch *fetch;	 /* to Apple and Google */
	struct fetch *fetch_web; /* its own: who names servers can fill it */
	void *timer;		 /* uv_timer_t; it closes after us */
	void *keys[PUSH_KINDS];	 /* each carrier's; NULL: it is not there */
	struct list fresh, parked, sent;
	unsigned n_jobs;
	struct server apple[2], google; /* apple: production, sandbox */
	struct map web;			/* struct server by hash of the origin */
	unsigned n_strangers;		/* trips to servers of it that are not proven */
	unsigned last_credential;
};

struct trip {
	struct list link;
	struct push *push;
	struct push_job *job;
	const struct carrier *carrier;
	struct server *server; /* whose gate it has passed */
	struct fetch_req req;
	char *url, *field[FETCH_HEADERS_MAX];
	unsigned n_fields;
	struct buf body;
	unsigned credential; /* no of the one it went with */
	bool renewed, again; /* had its second try: new credential, connection */
	uint64_t sent_us;
};

struct verdict {
	enum {
		V_SENT,
		V_GONE,
		V_REFUSED,
		V_LATER,  /* this device; the server is well */
		V_ILL,	  /* the server is not */
		V_AGAIN,  /* at once, on another connection */
		V_KEY,	  /* the credential is no good: a new one */
		V_LOCKED, /* we are not welcome, until somebody sees to it */
	} is;
	uint32_t retry_ms; /* of the job, at least */
	uint32_t said_ms;  /* Retry-After, for the server; 0: none */
	uint64_t gone_ms;
	char why[64]; /* of few different texts: it labels metrics */
};

struct carrier {
	const char *name;
	/* Credentials by [push] of the configuration: *keys stays NULL where there are
	 * none.  Errors name the setting. */
	int (*load)(struct push *p, void **keys, struct err *e);
	void (*unload)(struct push *p, void *keys);
	/* NULL: too many are under way there. */
	struct server *(*server)(struct push *p, const struct push_place *to);
	/* The field that says who we are; NULL: it is being asked for, and push_unpark()
	 * comes. */
	const struct credential *(*ready)(struct trip *t);
	void (*write)(struct trip *t);
	void (*read)(struct trip *t, unsigned status, const struct buf *answer, struct verdict *v);
	/* Forget the credential of the trip, if it is still in use; false: another one
	 * would be no better. */
	bool (*renew)(struct trip *t);
	int stale; /* V_LOCKED, V_REFUSED: when a new one did not help */
};
extern const struct carrier push_apns, push_fcm, push_web;

/* ---- for carriers (push.c) ----------------------------------------------------------- */

void trip_url(struct trip *t, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
void trip_field(struct trip *t, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* "5f0c...", 32 digits, for payloads. */
void trip_id(const struct trip *t, char out[33]);
/* Is there one whose time has not come? */
bool credential_good(const struct credential *c, uint64_t now_ms);
/* Takes `field`, which is wiped when another one comes. */
void credential_set(struct push *p, struct credential *c, char *field, uint64_t now_ms,
		    uint64_t lives_ms);
void credential_clear(struct credential *c);
/* The waiting trips of this carrier go on (v NULL) or have this verdict. */
void push_unpark(struct push *p, const struct carrier *c, const struct verdict *v);
void verdict_why(struct verdict *v, int is, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));

/* ---- URLs (push/endpoint.c) ------------------------------------------------------------------- */

/* Length of https://host[:port] in front of a URL, 0: it is none that a request can go
 * to.  The usual port is left out (RFC 6454, 6.2).  Plain http is for loopback. */
size_t push_url_origin(const char *url, size_t n);
/* A server of ours, by a setting: https, and with push.allow_private_hosts plain http too. */
int push_url_check(const struct push *p, const char *url, struct err *e);
/* The same without a slash at its end; the caller's. */
char *push_server_name(const char *url);

/* A secret file that a setting names; errors say which. */
int push_secret(const char *setting, const char *path, struct buf *out, struct err *e);

#endif
