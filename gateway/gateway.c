/* Creates the parts of the gateway, connects them, and drives their timers and shutdown. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/sign.h"
#include "base/minmax.h"
#include "base/server/key_files.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "gateway/auth/auditor.h"
#include "gateway/auth/registration.h"
#include "gateway/gateway.h"
#include "gateway/http/server.h"
#include "gateway/messaging/auto_accept.h"
#include "gateway/net/listen.h"
#include "gateway/rest/routes.h"
#include "gateway/routing/key_check.h"
#include "gateway/ws/conn.h"
#include "gateway/ws/loops.h"
#include "services/witness/witness.h"

#include <stdlib.h>
#include <string.h>

#define RECLAIM_INTERVAL_MS 1000
#define OBSERVERS_PER_CONNECTION 3 /* on average; stays within SUBSCRIPTIONS_MAX */

/* A drain sends `goodbye` to a batch of sessions every DRAIN_STEP_MS. It spreads the batches over
 * DRAIN_PER_SESSION_MS for each session, but over at most DRAIN_SPREAD_MAX_MS. */
#define DRAIN_STEP_MS 20
#define DRAIN_PER_SESSION_MS 1
#define DRAIN_SPREAD_MAX_MS 5000
#define DRAIN_TIMEOUT_MS 10000

struct drain {
	bool active;
	uint64_t deadline_ms, next_step_ms;
	unsigned steps_left;
	void (*done)(void *arg);
	void *arg;
};

struct gateway {
	const struct conf *conf;
	struct gateway_credentials credentials;
	struct sign_key log_key;
	struct key_check key_check;
	struct witness_config witnesses;
	struct registration registration;
	struct router router;
	struct admit admit;
	struct rate_limiter limits;
	struct auditor_gate *auditors;
	struct session_env session_env;
	struct http_env http_env;
	struct listener *listener; /* NULL before gateway_listen() and while draining */
	struct http *http;
	struct ws_server *ws;
	struct gateway_loops *loops;
	struct drain drain;
	char *address;
	uint64_t started_ms, next_reclaim_ms;
	struct io_context io;
};

/* ---- credentials ---- */

/* `create` is the generator for a key file that is missing, or NULL if that is an error. */
static int load_token_keys(struct token_keys **out, const struct conf *c, struct rand *create,
			   struct err *e)
{
	struct key_file key;

	if (key_file_prepare(&key, c, KEY_TOKEN, e))
		return err_wrap(e, "cannot load token keys");
	if (!conf_has_role(c, ROLE_LOG | ROLE_GATEWAY))
		return token_keys_open_media(out, key.path, e);
	return token_keys_open(out, key.path, create && key.generate, create, e);
}

static int load_credentials(struct gateway_credentials *out, const struct conf *c,
			    struct rand *create, struct err *e)
{
	struct tls_files files = { .cert = c->gateway.tls_cert, .key = c->gateway.tls_key };
	bool needs_tokens = conf_has_role(c, ROLE_LOG | ROLE_GATEWAY | ROLE_MEDIA);
	int rv;

	*out = (struct gateway_credentials){ 0 };
	rv = needs_tokens ? load_token_keys(&out->keys, c, create, e) : 0;
	if (!rv && files.cert[0] && tls_ctx_new(&out->tls, TLS_SERVER, &files, e))
		rv = err_wrap(e, "cannot load gateway.tls_cert or gateway.tls_key");
	if (rv)
		gateway_credentials_release(out);
	return rv;
}

int gateway_credentials_load(struct gateway_credentials *out, const struct conf *conf,
			     struct err *e)
{
	return load_credentials(out, conf, NULL, e);
}

void gateway_credentials_release(struct gateway_credentials *c)
{
	tls_ctx_free(c->tls);
	token_keys_free(c->keys);
	*c = (struct gateway_credentials){ 0 };
}

void gateway_set_credentials(struct gateway *g, struct gateway_credentials c)
{
	gateway_credentials_release(&g->credentials);
	g->credentials = c;
	g->http_env.keys = c.keys;
	gateway_loops_set_keys(g->loops, c.keys);
}

static enum token_status verify_token(void *arg, const char *token, size_t len, uint64_t now_s,
				      struct token_claims *claims, const char **reason)
{
	return token_verify(gateway_token_keys(arg), token, len, now_s, claims, reason);
}

/* ---- startup ---- */

static void init_router(struct gateway *g, struct shard_client *shards)
{
	const struct conf *c = g->conf;

	router_init(&g->router, shards, g->io.clock, g->io.rand);
	g->router.sched = &g->io.sched;
	g->router.timeout_ms = (uint32_t)c->gateway.send_timeout_ms;
	usage_rate_init(&g->router.writes, c->quota.write_rate, c->quota.write_burst,
			c->gateway.max_connections, rand_u64(g->io.rand));
}

static void open_websocket_server(struct gateway *g, struct shard_client *shards)
{
	g->session_env = (struct session_env){
		.shards = shards,
		.router = &g->router,
		.clock = g->io.clock,
		.rand = g->io.rand,
		.verify = verify_token,
		.verify_arg = g,
		.log_key = &g->log_key,
		.hello_timeout_ms = (uint32_t)g->conf->gateway.hello_timeout_ms,
		.heartbeat_s = (uint32_t)g->conf->gateway.heartbeat_interval_s,
		.window_max = SESSION_WINDOW_MAX,
		.observers_max = OBSERVERS_PER_CONNECTION * g->conf->gateway.max_connections /
				 (conf_gateway_loops(g->conf) + 1),
		.cluster_epoch = shard_client_epoch(shards),
		.auto_accept = auto_accept_new(g->conf->gateway.max_connections,
					       rand_u64(g->io.rand)),
	};
	g->ws = ws_server_new(&g->io, &g->session_env);
}

static int open_http_server(struct gateway *g, struct err *e)
{
	int rv;

	g->http_env = (struct http_env){
		.io = &g->io,
		.conf = g->conf,
		.router = &g->router,
		.admit = &g->admit,
		.limits = &g->limits,
		.auditors = g->auditors,
		.keys = g->credentials.keys,
		.authorize = rest_authorize,
	};
	rv = http_open(&g->http, &g->http_env, e);
	if (rv || !conf_has_role(g->conf, ROLE_GATEWAY))
		return rv;
	rest_add_websocket(g->http, g->loops);
	rest_add_messages(g->http, g->session_env.auto_accept);
	rest_add_account(g->http, &g->registration);
	rest_add_register(g->http, &g->registration);
	rest_add_backup(g->http);
	rest_add_replay(g->http);
	rest_add_tokens(g->http);
	rest_add_jwks(g->http);
	rest_add_link(g->http);
	rest_add_devices(g->http, g->io.rand);
	rest_add_keys(g->http);
	rest_add_groups(g->http);
	rest_add_contacts(g->http, g->session_env.auto_accept);
	rest_add_discovery(g->http, &g->registration);
	rest_add_server_info(g->http, &g->registration);
	rest_add_audit(g->http, &g->registration);
	rest_add_message_proof(g->http);
	rest_add_transparency(g->http, &g->registration);
	return rest_add_calls(g->http, g->conf, e);
}

static int load_log_key(struct gateway *g, struct err *e)
{
	g->http_env.log_key = &g->log_key;
	g->http_env.witnesses = &g->witnesses;
	if (witness_config_parse(&g->witnesses, g->conf, e))
		return ERR_CONFIG;
	return transparency_load_key(&g->log_key, g->conf, g->io.rand, e);
}

static void start_key_check(struct gateway *g)
{
	const struct verification_key *number_key = g->registration.key;

	g->http_env.key_check = &g->key_check;
	if (conf_has_role(g->conf, ROLE_LOG | ROLE_GATEWAY))
		g->key_check.own.log = key_check_id(g->log_key.public);
	if (number_key)
		g->key_check.own.number = key_check_id(verification_oprf_public(number_key));
}

int gateway_open(struct gateway **out, void *loop, struct clock *clock, struct rand *rand,
		 struct shard_client *shards, const struct conf *conf, struct err *e)
{
	struct gateway *g = xcalloc(1, sizeof *g);
	struct io_context *io = &g->io;
	uint64_t clients = conf->gateway.max_connections;
	int rv;

	io->loop = loop;
	io->clock = clock;
	io->rand = rand;
	io->max_slots = (uint32_t)clients;
	sched_init(&io->sched, io->clock, conf->gateway.buffer_max, rand_u64(io->rand));
	sched_set_quota(&io->sched, (unsigned)conf->quota.request_percent, clients);
	g->conf = conf;
	g->started_ms = clock_ms(io->clock);
	g->next_reclaim_ms = g->started_ms + RECLAIM_INTERVAL_MS;
	admit_init(&g->admit, (uint32_t)conf->gateway.connect_burst, clients, rand_u64(io->rand));
	rate_limiter_init(&g->limits, clients, rand_u64(io->rand));
	init_router(g, shards);
	g->auditors = auditor_gate_new(&g->router, conf);
	open_websocket_server(g, shards);
	rv = conf_trusted_proxies(conf, &g->admit.trusted, e);
	if (!rv)
		rv = load_credentials(&g->credentials, conf, rand, e);
	if (!rv && conf_has_role(conf, ROLE_GATEWAY))
		rv = registration_open(&g->registration, io, conf, e);
	if (!rv)
		rv = gateway_loops_open(&g->loops, conf, io, g->ws, &g->session_env, e);
	if (!rv)
		rv = open_http_server(g, e);
	if (!rv && conf_has_role(conf, ROLE_LOG | ROLE_GATEWAY))
		rv = load_log_key(g, e);
	if (rv) {
		gateway_close(g);
		return rv;
	}
	gateway_loops_set_keys(g->loops, g->credentials.keys);
	start_key_check(g);
	*out = g;
	return 0;
}

static void on_accepted(void *arg, int fd, const struct sockaddr_in6 *client)
{
	struct gateway *g = arg;

	http_accept(g->http, fd, client, g->credentials.tls);
}

int gateway_listen(struct gateway *g, struct err *e)
{
	const char *text = g->conf->gateway.listen, *colon = strrchr(text, ':');
	struct listener_config config = { .setting = "gateway.listen",
					  .address = text,
					  .proxy_protocol = g->conf->gateway.proxy_protocol,
					  .probe_slots = IO_PROBE_SLOTS };
	int rv = listener_open(&g->listener, &g->io, &config, &g->admit, on_accepted, g, e);

	if (rv)
		return rv;
	g->address = xasprintf("%.*s:%u", colon ? (int)(colon - text) : 0, text,
			       listener_port(g->listener));
	log_event(LOG_INFO, "listening", "gateway=%s tls=%s", g->address,
		  g->credentials.tls ? "yes" : "no");
	return 0;
}

/* ---- accessors ---- */

struct http *gateway_http(struct gateway *g)
{
	return g->http;
}

struct session_env *gateway_session_env(struct gateway *g)
{
	return &g->session_env;
}

struct io_context *gateway_io(struct gateway *g)
{
	return &g->io;
}

struct admit *gateway_admit(struct gateway *g)
{
	return &g->admit;
}

const struct sign_key *gateway_log_key(const struct gateway *g)
{
	return &g->log_key;
}

struct key_check *gateway_key_check(struct gateway *g)
{
	return &g->key_check;
}

struct router *gateway_router(struct gateway *g)
{
	return &g->router;
}

struct auditor_gate *gateway_auditors(struct gateway *g)
{
	return g->auditors;
}

const struct verification_key *gateway_number_key(const struct gateway *g)
{
	return g->registration.key;
}

const struct token_keys *gateway_token_keys(const struct gateway *g)
{
	return g->credentials.keys;
}

void gateway_invalidate_contacts(struct gateway *g, uint64_t account)
{
	auto_accept_invalidate(g->session_env.auto_accept, account, 0);
}

struct gateway_info gateway_info(const struct gateway *g)
{
	int64_t expires_s = g->credentials.tls ? tls_ctx_expires(g->credentials.tls) : 0;

	return (struct gateway_info){
		.address = g->address,
		.uptime_s = (clock_ms(g->io.clock) - g->started_ms) / 1000,
		.sessions = metric_get(M_SESSIONS),
		.http_connections = http_connections(g->http),
		.media_transfers = http_transfers(g->http),
		.stuck_loops = gateway_loops_stuck(g->loops),
		.full = io_is_full(&g->io),
		.cert_expires_s = expires_s > 0 ? (uint64_t)expires_s : 0,
	};
}

bool gateway_cert_covers(const struct gateway *g, const char *host)
{
	return g->credentials.tls && tls_ctx_covers(g->credentials.tls, host);
}

/* ---- event loop ---- */

void gateway_resume(struct gateway *g)
{
	sched_run(&g->io.sched);
	gateway_loops_poll(g->loops);
}

void gateway_flush(struct gateway *g)
{
	/* The node may have learned a new cluster epoch from its peers. */
	g->session_env.cluster_epoch = shard_client_epoch(g->router.shards);
	http_flush(g->http);
	gateway_loops_flush(g->loops);
	ws_server_flush(g->ws);
}

uint64_t gateway_deadline_us(const struct gateway *g)
{
	uint64_t ms = g->next_reclaim_ms;

	ms = min_u64(ms, sched_deadline_us(&g->io.sched) / 1000);
	ms = min_u64(ms, auditor_gate_deadline_ms(g->auditors));
	ms = min_u64(ms, http_deadline_ms(g->http));
	ms = min_u64(ms, ws_server_deadline_ms(g->ws));
	if (g->listener)
		ms = min_u64(ms, listener_deadline_ms(g->listener));
	if (g->drain.active)
		ms = min_u64(ms, clock_ms(g->io.clock) + DRAIN_STEP_MS);
	return min_u64(ms * 1000, router_deadline_us(&g->router));
}

static void advance_drain(struct gateway *g, uint64_t now_ms)
{
	struct drain *d = &g->drain;

	if (d->steps_left && now_ms >= d->next_step_ms) {
		gateway_loops_drain(g->loops, d->steps_left--);
		d->next_step_ms = now_ms + DRAIN_STEP_MS;
	}
	if (io_connections(&g->io) && now_ms < d->deadline_ms)
		return;
	log_event(LOG_INFO, "drained", "left=%u", io_connections(&g->io));
	d->active = false;
	d->done(d->arg);
}

/* Tries to keep an eighth of gateway.max_connections free, by closing connections of the clients
 * that have the most. */
static void reclaim_connections(struct gateway *g)
{
	uint32_t max = g->io.max_slots, target = max - max / 8;

	if (io_slots_used(&g->io) > target)
		gateway_loops_shed(g->loops, io_slots_used(&g->io) - target);
}

void gateway_tick(struct gateway *g)
{
	uint64_t now_ms = clock_ms(g->io.clock);

	router_tick(&g->router);
	key_check_tick(&g->key_check, &g->router);
	auditor_gate_tick(g->auditors);
	if (g->listener)
		listener_tick(g->listener, now_ms);
	ws_server_tick(g->ws, now_ms);
	http_tick(g->http, now_ms);
	if (g->next_reclaim_ms <= now_ms) {
		g->next_reclaim_ms = now_ms + RECLAIM_INTERVAL_MS;
		reclaim_connections(g);
	}
	if (g->drain.active)
		advance_drain(g, now_ms);
}

/* ---- shutdown ---- */

void gateway_drain(struct gateway *g, void (*done)(void *arg), void *arg)
{
	uint64_t now_ms = clock_ms(g->io.clock);
	unsigned sessions = ws_server_connections(g->ws) + atomic_load(&g->io.n_on_other_loops);
	unsigned spread_ms = (unsigned)min_u64(sessions * DRAIN_PER_SESSION_MS,
					       DRAIN_SPREAD_MAX_MS);

	AN(!g->io.draining);
	g->io.draining = true;
	g->drain = (struct drain){
		.active = true,
		.deadline_ms = now_ms + DRAIN_TIMEOUT_MS,
		.next_step_ms = now_ms,
		.steps_left = spread_ms / DRAIN_STEP_MS + 1,
		.done = done,
		.arg = arg,
	};
	listener_close(g->listener);
	g->listener = NULL;
	log_event(LOG_INFO, "draining", "sessions=%u sockets=%u", sessions, io_connections(&g->io));
}

void gateway_close(struct gateway *g)
{
	if (!g)
		return;
	listener_close(g->listener);
	/* Close HTTP first, because closing it may still complete a WebSocket upgrade. */
	http_close(g->http);
	gateway_loops_close(g->loops);
	ws_server_free(g->ws);
	sched_release(&g->io.sched);
	auditor_gate_free(g->auditors);
	sign_key_wipe(&g->log_key);
	router_release(&g->router);
	gateway_credentials_release(&g->credentials);
	registration_close(&g->registration);
	admit_release(&g->admit);
	rate_limiter_release(&g->limits);
	buf_release(&g->session_env.scratch);
	free(g->session_env.auto_accept);
	free(g->address);
	free(g);
}
