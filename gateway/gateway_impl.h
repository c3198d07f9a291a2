/* Insides of struct gateway, for the files of this folder that touch sockets. */
#ifndef QUIPU_GATEWAY_GATEWAY_IMPL_H
#define QUIPU_GATEWAY_GATEWAY_IMPL_H

#include "base/conf.h"
#include "base/list.h"
#include "base/map.h"
#include "base/crypto/sign.h"
#include "base/crypto/tls.h"
#include "base/timer_wheel.h"
#include "gateway/admin/admin.h"
#include "gateway/net/admission.h"
#include "gateway/gateway.h"
#include "gateway/limits.h"
#include "gateway/net/proxy.h"
#include "gateway/scheduler.h"
#include "gateway/ws/session.h"

#include <sys/socket.h>
#include <uv.h>

#define GATEWAY_READ_MAX (64u << 10) /* bytes of one read */
#define GATEWAY_HEAD_MS 10000	     /* a request head must end by then */
#define GATEWAY_BODY_MS 30000	     /* a request's body likewise */
#define GATEWAY_RATE_MIN 2048	     /* bytes a second of a body that is longer */
#define GATEWAY_KEEPALIVE_MS 75000   /* between requests */
#define GATEWAY_DRAIN_MS 10000
#define GATEWAY_ACCEPTS_MAX 16	 /* per readable event */
#define GATEWAY_BUFFERS_MAX 1024 /* spare output buffers kept */
#define GATEWAY_WHEEL_MS 128	 /* resolution of connection timers */
#define GATEWAY_ORIGINS_MAX 32
#define GATEWAY_TRANSFER_FDS 3 /* of a media transfer, besides its connection */
/* A device list adds a statement to each group of the account, with a copy for each member. */
#define GATEWAY_STATEMENTS_PER_S 10
#define GATEWAY_STATEMENTS_BURST 300

struct children;
struct depot;
struct fetch;
struct http;
struct push;
struct sms_provider;
struct ticket_key;
struct waker_way;

struct gateway {
	uv_loop_t *loop;
	struct node *node;
	const struct conf *conf;
	struct clock *clock;
	struct rand *rand;
	struct token_keys *keys;
	struct route route;
	struct scheduler sched;
	struct usage_rate uploads;    /* quota.upload_rate */
	struct usage_rate statements; /* groups notified of a new device list */
	struct session_env env;
	struct admit admit;
	struct limits limits;
	struct fetch *fetch;	       /* NULL: nobody needs it */
	struct ticket_key *ticket_key; /* registration by number; NULL: none */
	struct sign_key *log_key;      /* signs heads of key logs; NULL: none */
	struct depot *depot;	       /* media; NULL: this cluster has none */
	struct children *children;     /* that make pictures anew */
	const struct sms_provider *sms;
	void *sms_state;
	struct push *push;     /* carriers of wake-ups */
	struct waker_way *way; /* push/dispatcher.c's; NULL: there are none */
	struct tls_ctx *tls;
	struct net *links;		 /* borrowed; NULL: a single node */
	uint64_t files_read, files_seen; /* tools/quipud/certs.c: their stamps */
	uint64_t files_ms;		 /* when they are looked at next */

	uv_timer_t reaper; /* never runs: its end frees the gateway */

	/* gateway/net/listen.c */
	struct proxy proxy;
	uv_poll_t listener;
	int listen_fd;
	unsigned port;
	bool listening;
	uint64_t accept_again_ms; /* out of descriptors: pause until then */

	struct http *http;    /* gateway/http/http.c */
	struct list peeks;    /* gateway/http/peek.c */
	struct list bridges;  /* gateway/net/tls_proxy.c */
	struct map bridge_of; /* the parser's descriptor -> bridge */
	struct admin *admin;

	/* gateway/ws/conn.c */
	struct list conns;   /* all */
	struct list dirty;   /* with output of this turn */
	struct list buffers; /* spare output buffers */
	unsigned n_buffers;
	struct timer_wheel wheel;
	uint8_t *read_buf;
	struct buf opened, sealed; /* of TLS, for the time of one read or write */

	uint32_t n_sockets; /* accepted and not yet closed */
	uint64_t started_ms, second_ms;
	bool leaving, draining, drained, in_flush;
	uint64_t drain_deadline_ms, drain_next_ms;
	unsigned drain_left, drain_step; /* goodbyes: to be said, at a look */
	void (*drain_done)(void *arg);
	void *drain_arg;
	void (*drain_asked)(void *arg);
	void *drain_asked_arg;
};

/* gateway/net/listen.c */
int listen_open(struct gateway *g, struct err *e);
/* Takes ownership of an accepted socket. Applies the connection limit of `client`, then
 * starts TLS or HTTP, or closes the socket. */
void listen_admit(struct gateway *g, int fd, const struct in6_addr *client);
void listen_stop(struct gateway *g);
void listen_tick(struct gateway *g, uint64_t now_ms);

/* gateway/http/http.c.  The socket is taken over, plain bytes flow over it. */
int http_open(struct gateway *g, struct err *e);
void http_close(struct gateway *g);
void http_take(struct gateway *g, int fd, const struct sockaddr *addr, socklen_t len);
/* Look at what resumed requests and timers want; every turn. */
void http_turn(struct gateway *g);
uint64_t http_deadline_ms(const struct gateway *g);
void http_tick(struct gateway *g, uint64_t now_ms);
uint32_t http_connections(const struct gateway *g);

/* gateway/http/peek.c: the first head of a connection.  peek_open() takes a plain socket over. */
void peek_open(struct gateway *g, int fd, const struct sockaddr *addr, socklen_t len);
void peek_tick(struct gateway *g, uint64_t now_ms);
void peek_close_all(struct gateway *g);
/* Is the head in these bytes here whole, and bad?  Then the answer is appended. */
bool peek_refusal(struct gateway *g, const void *p, size_t n, struct buf *out);

/* gateway/net/tls_proxy.c: TLS in front of the HTTP parser, which gets one end of a socket pair
 * for the plain bytes. */
void bridge_open(struct gateway *g, int fd, const struct sockaddr *addr, socklen_t len);
/* The client whose parser's descriptor is `http_fd` has upgraded: the pair goes, the
 * client's socket is returned with the TLS state, and what the client has sent
 * behind its request is appended to `in`.  -1: it is gone. */
struct tlsconn;
int bridge_leave(struct gateway *g, int http_fd, struct tlsconn **tls, struct buf *in);
void bridge_tick(struct gateway *g, uint64_t now_ms);
/* The HTTP parser is closing `http_fd`. Its bridge, if any, now counts as the connection and
 * has a limited time to send the rest of the response. */
void bridge_parser_closed(struct gateway *g, int http_fd);
void bridge_close_all(struct gateway *g);

/* gateway/rest/transparency.c */
int transparency_open(struct gateway *g, struct err *e);
void transparency_close(struct gateway *g);

/* tools/quipud/certs.c */
int certs_open(struct gateway *g, struct err *e);
/* Unix time in seconds at which the certificate expires; 0: there is none. */
uint64_t certs_links_until(const struct gateway *g);
uint64_t certs_gateway_until(const struct gateway *g);
void certs_look(struct gateway *g);   /* once a second: metrics */
void certs_follow(struct gateway *g); /* and files that have changed */

/* gateway.c */
int gateway_token_keys(const struct gateway *g, struct token_keys **out, bool create,
		       struct err *e);
bool gateway_is_ready(const struct gateway *g);
/* Every descriptor that a client caused counts. */
void gateway_socket_new(struct gateway *g);
void gateway_socket_gone(struct gateway *g);
/* Returns how much of gateway.max_connections is in use. Media transfers count with their
 * file descriptors, because that limit also keeps descriptors free for the log. */
uint32_t gateway_slots_used(const struct gateway *g);

#endif
