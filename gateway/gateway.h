/* The gateway serves the REST and WebSocket APIs on top of consensus/client/shard_client.h. It
 * keeps no durable state. gateway/README.md describes its parts.
 *
 * All functions run on the main event loop (loops.h). Before that loop blocks, the owner calls
 * gateway_resume(), runs the node, and calls gateway_flush(). All output of an iteration
 * therefore reaches each connection in one write. */
#ifndef QUIPU_GATEWAY_GATEWAY_H
#define QUIPU_GATEWAY_GATEWAY_H

#include "base/err.h"

#include <stdint.h>

struct clock;
struct conf;
struct gateway;
struct http;
struct rand;
struct router;
struct shard_client;

/* Loads the certificate and keys, creating missing key files, and registers the core routes
 * if the process has the gateway role. Other processes use the HTTP server for their own routes.
 * Borrows its arguments until gateway_close(); `loop` is a uv_loop_t. node.loops must not be 0.
 * An error names the setting or file at fault. */
int gateway_open(struct gateway **out, void *loop, struct clock *clock, struct rand *rand,
		 struct shard_client *shards, const struct conf *conf, struct err *e);
/* Returns the HTTP server, on which the owner may register more routes (rest/routes.h). */
struct http *gateway_http(struct gateway *g);
/* Returns the environment in which the owner may run sessions on a transport of its own
 * (session/session.h). It must release them before gateway_close(). */
struct session_env *gateway_session_env(struct gateway *g);
/* Binds gateway.listen and starts accepting clients. */
int gateway_listen(struct gateway *g, struct err *e);

/* Processes client input that the scheduler deferred, and the requests of the gateway loops. */
void gateway_resume(struct gateway *g);
/* Writes the output of this loop iteration to the sockets. */
void gateway_flush(struct gateway *g);
/* Returns the monotonic time at which gateway_tick() is due. */
uint64_t gateway_deadline_us(const struct gateway *g);
void gateway_tick(struct gateway *g);

/* Stops accepting and sends `goodbye` to all sessions. To spread out their reconnections, it sends
 * 1000 per second, or more if that would take over 5 s. gateway_tick() calls done() once all
 * connections have closed, or after 10 s. Call at most once. */
void gateway_drain(struct gateway *g, void (*done)(void *arg), void *arg);
/* Closes all connections and frees the gateway. Run the loop afterwards so that libuv can finish
 * closing handles. Accepts NULL. */
void gateway_close(struct gateway *g);

/* Reloading takes two steps, so that the owner can abandon it if another subsystem fails. */
struct gateway_credentials {
	struct tls_ctx *tls;	 /* NULL without gateway.tls_cert */
	struct token_keys *keys; /* NULL on a worker that has only the push role */
};

/* Reads the certificate and the token keys. On error, `out` is left empty. */
int gateway_credentials_load(struct gateway_credentials *out, const struct conf *conf,
			     struct err *e);
void gateway_credentials_release(struct gateway_credentials *c);
/* Takes ownership of `c` and uses it from now on. Established connections stay open. */
void gateway_set_credentials(struct gateway *g, struct gateway_credentials c);

struct gateway_info {
	const char *address; /* gateway.listen with the bound port; owned by the gateway */
	uint64_t uptime_s;
	uint64_t sessions; /* established WebSocket sessions */
	uint32_t http_connections, media_transfers;
	uint32_t stuck_loops;	 /* see gateway_loops_stuck() */
	bool full;		 /* at gateway.max_connections, so that /readyz fails */
	uint64_t cert_expires_s; /* Unix time; 0 without a certificate */
};

/* Returns the gateway's current status. */
struct gateway_info gateway_info(const struct gateway *g);
/* Returns true if the gateway has a certificate that is valid for `host`. */
bool gateway_cert_covers(const struct gateway *g, const char *host);
/* Returns the token keys, which are valid until the next gateway_set_credentials(). */
const struct token_keys *gateway_token_keys(const struct gateway *g);
/* Returns the key of phone numbers, or NULL if registration is disabled. */
const struct verification_key *gateway_number_key(const struct gateway *g);
/* Return the resources and the admission policy that other listeners share with the gateway. */
struct io_context *gateway_io(struct gateway *g);
struct admit *gateway_admit(struct gateway *g);
/* Returns transparency.key, in a process with the log or gateway role. */
const struct sign_key *gateway_log_key(const struct gateway *g);
/* Returns the comparison of this process's keys with the cluster's (routing/key_check.h). */
struct key_check *gateway_key_check(struct gateway *g);
/* Returns the router through which the gateway calls shards. */
struct router *gateway_router(struct gateway *g);
/* Returns the gate that authenticates auditors (auth/auditor.h). */
struct auditor_gate *gateway_auditors(struct gateway *g);
/* Invalidates the auto-accept cache (auto_accept.h) of `account`. Call it after changing the
 * account's privacy settings other than through the REST API. */
void gateway_invalidate_contacts(struct gateway *g, uint64_t account);

#endif
