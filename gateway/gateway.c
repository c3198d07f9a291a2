/* Opening, turning and ending a gateway: what its files share. */
#include "gateway/gateway.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/logf.h"
#include "base/metric.h"
#include "media/image.h"
#include "consensus/cluster/time_sync.h"
#include "gateway/ws/conn.h"
#include "base/os/fetch.h"
#include "gateway/auto_accept.h"
#include "gateway/auth/sms.h"
#include "gateway/auth/verification_token.h"
#include "push/dispatcher.h"
#include "media/service.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SECOND_MS 1000
#define DRAIN_LOOK_MS 20
#define DRAIN_EACH_MS 1	  /* between two goodbyes */
#define DRAIN_ALL_MS 5000 /* but all within */

static enum token_verdict verify(void *arg, const char *token, size_t len, uint64_t now_s,
				 struct token_claims *claims, const char **why)
{
	const struct gateway *g = arg;

	return token_verify(g->keys, token, len, now_s, claims, why);
}

int gateway_token_keys(const struct gateway *g, struct token_keys **out, bool create, struct err *e)
{
	const struct conf *c = g->conf;
	char *path = c->tokens.key[0] ? xstrdup(c->tokens.key) :
					xasprintf("%s/token.key", c->node.data);
	int rv = token_keys_open(out, path, create, g->rand, e);

	free(path);
	if (rv)
		return rv;
	rv = token_keys_names(*out, c->tokens.issuer, c->tokens.audience, e);
	if (rv) {
		token_keys_free(*out);
		*out = NULL;
	}
	return rv;
}

/* Accounts by phone number, where somebody carries the codes. */
static int open_registration(struct gateway *g, struct err *e)
{
	const struct conf *c = g->conf;
	const char *name = c->registration.provider;
	char *path;
	int rv;

	if (!*name)
		return 0;
	if (!*c->registration.key && c->n_peers > 1)
		return err_set(e, ERR_CONFIG,
			       "registration.provider needs "
			       "registration.key: one file, the same on all nodes");
	path = *c->registration.key ? xstrdup(c->registration.key) :
				      xasprintf("%s/number.key", c->node.data);
	rv = ticket_key_open(&g->ticket_key, path, true, g->rand, e);
	free(path);
	if (rv)
		return rv;
	g->sms = sms_provider(name);
	if (!g->sms)
		return err_set(e, ERR_CONFIG,
			       "registration.provider = %s: there is "
			       "log, webhook, twilio",
			       name);
	rv = g->sms->open(g, &g->sms_state, e);
	if (rv)
		g->sms = NULL;
	return rv;
}

static int open_depot(struct gateway *g, struct err *e)
{
	int rv = depot_open(&g->depot, g->loop, g->node, g->clock, g->conf, e);

	if (!rv && !g->depot)
		log_event(LOG_WARN, "media_disabled", "why=\"no media.path\"");
	return rv;
}

static int open_admin(struct gateway *g, struct err *e)
{
	char *path = xasprintf("%s/admin.sock", g->conf->node.data);
	int rv = admin_open(&g->admin, g, path, e);

	free(path);
	return rv;
}

static void env_init(struct gateway *g)
{
	struct session_env *env = &g->env;
	const struct conf *c = g->conf;

	env->node = g->node;
	env->route = &g->route;
	env->clock = g->clock;
	env->rand = g->rand;
	env->verify = verify;
	env->verify_arg = g;
	env->hello_ms = (uint32_t)c->gateway.hello_timeout_ms;
	env->heartbeat_s = (uint32_t)c->gateway.heartbeat_s;
	env->window_max = (uint32_t)c->gateway.window_max;
	env->history_epoch = node_epoch(g->node);
	env->met = xcalloc(1, sizeof *env->met);
	env->met->seed = rand_u64(g->rand);
}

int gateway_open(struct gateway **out, void *loop, struct node *node, const struct conf *conf,
		 struct err *e)
{
	struct gateway *g = xcalloc(1, sizeof *g);
	char *listen;
	int rv;

	g->loop = loop;
	g->node = node;
	g->conf = conf;
	g->clock = node_clock(node);
	g->rand = &rand_real;
	g->started_ms = clock_ms(g->clock);
	g->second_ms = g->started_ms + SECOND_MS;
	g->read_buf = xmalloc(GATEWAY_READ_MAX);
	list_init(&g->conns);
	list_init(&g->dirty);
	list_init(&g->buffers);
	list_init(&g->bridges);
	list_init(&g->peeks);
	timer_wheel_init(&g->wheel, GATEWAY_WHEEL_MS, g->started_ms);
	admit_init(&g->admit, (uint32_t)g->conf->gateway.connect_burst, rand_u64(g->rand));
	limits_init(&g->limits, rand_u64(g->rand));
	sched_init(&g->sched, g->clock, conf->gateway.buffer_max,
		   (unsigned)conf->quota.request_percent, rand_u64(g->rand));
	route_init(&g->route, node, g->clock, g->rand);
	g->route.sched = &g->sched;
	g->route.patience_ms = (uint32_t)conf->gateway.send_timeout_ms;
	usage_rate_init(&g->route.writes, conf->quota.write_rate, conf->quota.write_burst,
			rand_u64(g->rand));
	usage_rate_init(&g->uploads, conf->quota.upload_rate, conf->quota.upload_burst,
			rand_u64(g->rand));
	usage_rate_init(&g->statements, GATEWAY_STATEMENTS_PER_S, GATEWAY_STATEMENTS_BURST,
			rand_u64(g->rand));
	env_init(g);
	g->children = children_open(g->loop, PICTURE_AT_ONCE);
	AZ(uv_timer_init(g->loop, &g->reaper));
	g->reaper.data = g;
	rv = gateway_token_keys(g, &g->keys, true, e);
	if (!rv)
		rv = open_registration(g, e);
	if (!rv)
		rv = transparency_open(g, e);
	if (!rv)
		rv = open_depot(g, e);
	if (!rv)
		rv = certs_open(g, e);
	if (!rv)
		rv = waker_open(g, e);
	if (!rv)
		rv = http_open(g, e);
	if (!rv)
		rv = open_admin(g, e);
	/* Last: who can connect can be served. */
	if (!rv)
		rv = listen_open(g, e);
	if (rv) {
		gateway_close(g);
		return rv;
	}
	certs_look(g);
	listen = gateway_address(g);
	log_event(LOG_INFO, "listening", "gateway=%s tls=%s", listen, g->tls ? "yes" : "no");
	free(listen);
	*out = g;
	return 0;
}

/* ---- turns ------------------------------------------------------------------ */

bool gateway_is_ready(const struct gateway *g)
{
	return !g->leaving && node_ready(g->node);
}

void gateway_socket_new(struct gateway *g)
{
	g->n_sockets++;
	metric_set(M_CONNECTIONS, g->n_sockets);
}

void gateway_socket_gone(struct gateway *g)
{
	AN(g->n_sockets > 0);
	g->n_sockets--;
	metric_set(M_CONNECTIONS, g->n_sockets);
}

uint32_t gateway_slots_used(const struct gateway *g)
{
	return g->n_sockets + (g->depot ? g->depot->open * GATEWAY_TRANSFER_FDS : 0);
}

void gateway_resume(struct gateway *g)
{
	sched_run(&g->sched);
}

void gateway_flush(struct gateway *g)
{
	g->in_flush = true;
	/* Before anybody is told of it: a node may learn it from its peers. */
	g->env.history_epoch = node_epoch(g->node);
	http_turn(g);
	conn_flush_all(g);
	g->in_flush = false;
}

static unsigned least32(unsigned a, unsigned b)
{
	return a < b ? a : b;
}

static uint64_t least(uint64_t a, uint64_t b)
{
	return a < b ? a : b;
}

uint64_t gateway_deadline_us(const struct gateway *g)
{
	uint64_t ms = g->second_ms;

	ms = least(ms, sched_deadline_us(&g->sched) / 1000);
	ms = least(ms, http_deadline_ms(g));
	ms = least(ms, conn_deadline_ms(g));
	if (g->depot)
		ms = least(ms, depot_deadline_ms(g->depot));
	if (g->accept_again_ms)
		ms = least(ms, g->accept_again_ms);
	if (g->draining && !g->drained)
		ms = least(ms, clock_ms(g->clock) + DRAIN_LOOK_MS);
	return least(ms * 1000, route_deadline_us(&g->route));
}

static void drain_look(struct gateway *g, uint64_t now_ms)
{
	if (!g->draining || g->drained)
		return;
	if (g->drain_left && now_ms >= g->drain_next_ms) {
		unsigned n = least32(g->drain_left, g->drain_step);

		conn_drain(g, n);
		g->drain_left -= n;
		g->drain_next_ms = now_ms + DRAIN_LOOK_MS;
	}
	if (g->n_sockets && now_ms < g->drain_deadline_ms)
		return;
	log_event(LOG_INFO, "drained", "left=%u", g->n_sockets);
	g->drained = true;
	if (g->drain_done)
		g->drain_done(g->drain_arg);
}

/* Keeps an eighth of the connection slots free if a few clients hoard them. */
static void reclaim_connections(struct gateway *g)
{
	uint32_t max = (uint32_t)g->conf->gateway.max_connections, target = max - max / 8;

	if (gateway_slots_used(g) > target)
		sched_shed_connections(&g->sched, gateway_slots_used(g) - target);
}

void gateway_tick(struct gateway *g)
{
	uint64_t now_ms = clock_ms(g->clock);

	route_tick(&g->route);
	listen_tick(g, now_ms);
	conn_tick(g, now_ms);
	http_tick(g, now_ms);
	bridge_tick(g, now_ms);
	peek_tick(g, now_ms);
	if (g->depot)
		depot_tick(g->depot, now_ms);
	if (g->second_ms <= now_ms) {
		g->second_ms = now_ms + SECOND_MS;
		certs_look(g);
		certs_follow(g);
		reclaim_connections(g);
	}
	drain_look(g, now_ms);
}

/* ---- the end ---------------------------------------------------------------- */

void gateway_on_drain(struct gateway *g, void (*cb)(void *arg), void *arg)
{
	g->drain_asked = cb;
	g->drain_asked_arg = arg;
}

void gateway_leave(struct gateway *g)
{
	g->leaving = true;
}

void gateway_drain(struct gateway *g, void (*done)(void *arg), void *arg)
{
	uint64_t now_ms = clock_ms(g->clock);
	unsigned ms;

	AN(!g->draining);
	g->leaving = g->draining = true;
	g->drain_done = done;
	g->drain_arg = arg;
	g->drain_deadline_ms = now_ms + GATEWAY_DRAIN_MS;
	listen_stop(g);
	g->drain_left = conn_count(g);
	ms = least32(g->drain_left * DRAIN_EACH_MS, DRAIN_ALL_MS) + 1;
	g->drain_step = g->drain_left * DRAIN_LOOK_MS / ms + 1;
	g->drain_next_ms = now_ms;
	log_event(LOG_INFO, "draining", "sessions=%u sockets=%u", g->drain_left, g->n_sockets);
}

static void on_reaped(uv_handle_t *handle)
{
	free(handle->data);
}

void gateway_close(struct gateway *g)
{
	/* The loop still has handles that are part of `g`; libuv calls back in
	 * reverse order, so the first one closed is the last one to end. */
	uv_close((uv_handle_t *)&g->reaper, on_reaped);
	listen_stop(g);
	admin_close(g->admin);
	conn_close_all(g);
	peek_close_all(g);
	http_close(g);
	bridge_close_all(g);
	children_close(g->children);
	depot_close(g->depot);
	sched_release(&g->sched);
	usage_rate_release(&g->uploads);
	usage_rate_release(&g->statements);
	route_release(&g->route);
	tls_ctx_free(g->tls);
	token_keys_free(g->keys);
	admit_release(&g->admit);
	limits_release(&g->limits);
	waker_close(g);
	if (g->sms)
		g->sms->close(g->sms_state);
	fetch_close(g->fetch);
	ticket_key_free(g->ticket_key);
	transparency_close(g);
	buf_release(&g->env.scratch);
	free(g->env.met);
	free(g->read_buf);
	/* Close callbacks run after the node's clock is freed. */
	g->clock = g->env.clock = &clock_real;
}

unsigned gateway_port(const struct gateway *g)
{
	return g->port;
}
