/* Starts, feeds and stops the gateway loops, the threads that run WebSocket sessions.
 *
 * Besides its relay, each loop has a control queue from the main loop, which carries new
 * connections and rare commands. gateway.max_connections bounds that queue, because a connection
 * counts against the limit while it is queued. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/server/metric.h"
#include "consensus/client/relay.h"
#include "gateway/ws/loops.h"

#include <stdlib.h>
#include <sys/prctl.h>

/* A worker's main loop has no shards. It also runs sessions, unless it has to relay the requests of
 * more than this many gateway loops. */
#define WORKER_SHARES_UP_TO 2
#define SLEEP_MAX_US 1000000
#define STUCK_US 3000000       /* how late a loop must be to count as stuck */
#define BUDGET_CHECK_US 100000 /* longest sleep of a loop that holds buffers */

enum control_type {
	CONTROL_ACCEPT, /* struct new_connection; the input that followed the upgrade request */
	CONTROL_KEYS,	/* a pointer to token keys, which the receiver frees */
	CONTROL_DRAIN,	/* steps left (unsigned) */
	CONTROL_SHED,	/* number of connections (uint32_t) */
};

struct new_connection {
	struct tls_conn *tls;
	uint64_t client;
	int fd;
	enum wire_format format;
};

struct gateway_loop {
	/* Used by the main loop. */
	struct relay_server *relay_server;
	uv_thread_t thread;
	bool started;
	/* Used by both loops. */
	struct gateway_loops *all;
	struct batch_queue *control;
	uv_async_t wakeup;
	atomic_bool stopping;
	atomic_uint connections; /* including those in the control queue */
	_Atomic uint64_t due_us; /* when the loop should run next, or 0 before it has started */
	/* Used by the gateway loop while its thread runs. */
	uv_loop_t uv;
	uv_prepare_t prepare;
	uv_timer_t timer;
	struct relay_client *relay;
	struct token_keys *keys;
	struct router router;
	struct session_env env;
	struct ws_server *ws;
	uint32_t counted;	 /* the part of `connections` that has left the control queue */
	uint64_t reported_bytes; /* see share_buffer_budget() */
	uint64_t budget_parts;	 /* likewise */
	struct io_context io;
};

struct gateway_loops {
	const struct conf *conf;
	struct io_context *io;
	struct ws_server *ws;
	uv_async_t wakeup;
	bool main_runs_sessions;
	uint64_t reported_bytes;	 /* by the main loop */
	_Atomic uint64_t buffered_bytes; /* by all loops */
	unsigned n;
	struct gateway_loop *loop[];
};

static void wake_loop(void *async)
{
	uv_async_send(async);
}

/* Adds the change in a loop's buffered bytes to the total, and lets the loop use whatever the
 * others leave of gateway.buffer_max. One `parts`-th of the budget is guaranteed, so a loop with
 * little buffered never evicts because of another loop's clients. That loop evicts them instead. */
static void share_buffer_budget(struct gateway_loops *all, struct scheduler *sched,
				uint64_t *reported, uint64_t parts)
{
	uint64_t max = all->conf->gateway.buffer_max, others;

	if (sched->bytes != *reported)
		atomic_fetch_add(&all->buffered_bytes, sched->bytes - *reported);
	*reported = sched->bytes;
	others = atomic_load(&all->buffered_bytes) - sched->bytes;
	sched->bytes_max = max_u64(max / parts, max - min_u64(others, max));
}

/* ---- A gateway loop's thread ---- */

static enum token_status verify_token(void *arg, const char *token, size_t len, uint64_t now_s,
				      struct token_claims *claims, const char **reason)
{
	const struct gateway_loop *l = arg;

	return token_verify(l->keys, token, len, now_s, claims, reason);
}

static void on_control(void *arg, const struct batch_message *m)
{
	const struct new_connection *c = m->head;
	struct gateway_loop *l = arg;

	switch ((enum control_type)m->type) {
	case CONTROL_ACCEPT:
		l->counted++;
		ws_server_accept(l->ws, c->fd, c->tls, c->client, c->format, m->data, m->len);
		break;
	case CONTROL_KEYS:
		token_keys_free(l->keys);
		l->keys = *(struct token_keys *const *)m->head;
		break;
	case CONTROL_DRAIN:
		l->io.draining = true;
		ws_server_drain(l->ws, *(const unsigned *)m->head);
		break;
	case CONTROL_SHED:
		sched_shed_connections(&l->io.sched, *(const uint32_t *)m->head);
		break;
	}
}

static void report_closed_connections(struct gateway_loop *l)
{
	uint32_t closed = l->counted - l->io.n_sockets;

	if (!closed)
		return;
	l->counted -= closed;
	atomic_fetch_sub(&l->connections, closed);
	atomic_fetch_sub(&l->all->io->n_on_other_loops, closed);
}

static void on_timer(uv_timer_t *timer)
{
	struct gateway_loop *l = container_of(timer, struct gateway_loop, timer);

	router_tick(&l->router);
	ws_server_tick(l->ws, clock_ms(l->io.clock));
}

static void arm_timer(struct gateway_loop *l)
{
	uint64_t now_us = clock_us(l->io.clock);
	uint64_t due_us = min_u64(router_deadline_us(&l->router), sched_deadline_us(&l->io.sched));

	if (l->io.sched.bytes)
		due_us = min_u64(due_us, now_us + BUDGET_CHECK_US);
	if (ws_server_deadline_ms(l->ws) <= due_us / 1000)
		due_us = ws_server_deadline_ms(l->ws) * 1000;
	due_us = min_u64(due_us, now_us + SLEEP_MAX_US);
	atomic_store(&l->due_us, max_u64(due_us, now_us));
	uv_update_time(&l->uv);
	uv_timer_start(&l->timer, on_timer, due_us > now_us ? (due_us - now_us - 1) / 1000 + 1 : 0,
		       0);
}

/* Requests are published after each step, so that the main loop works during the next one. */
static void on_prepare(uv_prepare_t *prepare)
{
	struct gateway_loop *l = container_of(prepare, struct gateway_loop, prepare);

	relay_client_flush(l->relay);
	batch_queue_consume(l->control, on_control, l);
	sched_run(&l->io.sched);
	relay_client_flush(l->relay);
	relay_client_poll(l->relay);
	l->env.cluster_epoch = shard_client_epoch(l->env.shards);
	ws_server_flush(l->ws);
	relay_client_flush(l->relay);
	report_closed_connections(l);
	share_buffer_budget(l->all, &l->io.sched, &l->reported_bytes, l->budget_parts);
	arm_timer(l);
	if (atomic_load(&l->stopping))
		uv_stop(&l->uv);
}

static void run_thread(void *arg)
{
	struct gateway_loop *l = arg;

	prctl(PR_SET_NAME, "gateway-loop");
	trace_enter_thread();
	metric_set(M_EVENT_LOOPS, 1);
	uv_run(&l->uv, UV_RUN_DEFAULT);
}

/* ---- Starting and stopping ---- */

static void init_sessions(struct gateway_loop *l, const struct session_env *model)
{
	const struct io_context *main_io = l->all->io;
	struct shard_client *shards = relay_client_shards(l->relay);
	struct io_context *io = &l->io;

	io->loop = &l->uv;
	io->clock = relay_client_clock(l->relay);
	io->rand = &rand_real;
	sched_init(&io->sched, io->clock, main_io->sched.bytes_max, main_io->sched.seed);
	usage_rate_share(&io->sched.quota, &main_io->sched.quota);
	router_init(&l->router, shards, io->clock, io->rand);
	l->router.sched = &io->sched;
	l->router.timeout_ms = model->router->timeout_ms;
	usage_rate_share(&l->router.writes, &model->router->writes);
	l->env = *model;
	l->env.shards = shards;
	l->env.router = &l->router;
	l->env.clock = io->clock;
	l->env.verify = verify_token;
	l->env.verify_arg = l;
	l->ws = ws_server_new(io, &l->env);
}

/* Returns 0 or a libuv error. */
static int start_loop(struct gateway_loops *all, const struct session_env *model)
{
	struct gateway_loop *l = xcalloc(1, sizeof *l);
	const struct relay_config config = { .client = { wake_loop, &l->wakeup },
					     .server = { wake_loop, &all->wakeup },
					     .backlog_max = RELAY_BACKLOG_MAX };
	int rv = uv_loop_init(&l->uv);

	if (rv) {
		free(l);
		return rv;
	}
	all->loop[all->n++] = l;
	l->all = all;
	l->budget_parts = 2 * (uint64_t)conf_gateway_loops(all->conf);
	AZ(uv_async_init(&l->uv, &l->wakeup, NULL));
	uv_timer_init(&l->uv, &l->timer);
	uv_prepare_init(&l->uv, &l->prepare);
	uv_prepare_start(&l->prepare, on_prepare);
	l->control = batch_queue_new(config.server, config.client);
	l->relay_server = relay_server_new(model->shards, &config);
	l->relay = relay_client_new(l->relay_server);
	init_sessions(l, model);
	rv = uv_thread_create(&l->thread, run_thread, l);
	l->started = !rv;
	return rv;
}

int gateway_loops_open(struct gateway_loops **out, const struct conf *conf, struct io_context *io,
		       struct ws_server *ws, const struct session_env *env, struct err *e)
{
	unsigned n = conf_gateway_loops(conf);
	struct gateway_loops *all = xcalloc(1, sizeof *all + n * sizeof(struct gateway_loop *));
	int rv = 0;

	*out = all;
	all->conf = conf;
	all->io = io;
	all->ws = ws;
	all->main_runs_sessions = !n ||
				  (!conf_has_role(conf, ROLE_LOG) && n <= WORKER_SHARES_UP_TO);
	AZ(uv_async_init(io->loop, &all->wakeup, NULL));
	metric_set(M_EVENT_LOOPS, 1);
	while (!rv && all->n < n)
		rv = start_loop(all, env);
	return rv ? err_errno(e, -rv, "cannot start %u gateway loops (node.loops)", n) : 0;
}

static void close_loop(struct gateway_loop *l)
{
	atomic_store(&l->stopping, true);
	wake_loop(&l->wakeup);
	if (l->started)
		AZ(uv_thread_join(&l->thread));
	/* Queued messages own sockets and keys. */
	do {
		batch_queue_flush(l->control);
		batch_queue_consume(l->control, on_control, l);
	} while (batch_queue_backlog(l->control));
	ws_server_free(l->ws);
	router_release(&l->router);
	sched_release(&l->io.sched);
	buf_release(&l->env.scratch);
	token_keys_free(l->keys);
	relay_client_free(l->relay);
	relay_server_free(l->relay_server);
	batch_queue_free(l->control);
	uv_close((uv_handle_t *)&l->wakeup, NULL);
	uv_close((uv_handle_t *)&l->timer, NULL);
	uv_close((uv_handle_t *)&l->prepare, NULL);
	uv_run(&l->uv, UV_RUN_DEFAULT);
	AZ(uv_loop_close(&l->uv));
	free(l);
}

static void on_closed(uv_handle_t *wakeup)
{
	free(container_of(wakeup, struct gateway_loops, wakeup));
}

void gateway_loops_close(struct gateway_loops *all)
{
	if (!all)
		return;
	for (unsigned i = 0; i < all->n; i++)
		close_loop(all->loop[i]);
	uv_close((uv_handle_t *)&all->wakeup, on_closed);
}

/* ---- The main loop ---- */

static bool is_stuck(struct gateway_loop *l)
{
	uint64_t due_us = atomic_load(&l->due_us);

	return due_us && clock_us(l->all->io->clock) > due_us + STUCK_US;
}

unsigned gateway_loops_stuck(const struct gateway_loops *all)
{
	unsigned count = 0;

	for (unsigned i = 0; i < all->n; i++)
		count += is_stuck(all->loop[i]);
	return count;
}

/* Returns NULL for the main loop. */
static struct gateway_loop *least_loaded(struct gateway_loops *all)
{
	uint32_t fewest = all->main_runs_sessions ? ws_server_connections(all->ws) : UINT32_MAX;
	struct gateway_loop *best = NULL;

	for (unsigned i = 0; i < all->n; i++) {
		uint32_t connections = atomic_load(&all->loop[i]->connections);

		if (connections <= fewest && !is_stuck(all->loop[i])) {
			fewest = connections;
			best = all->loop[i];
		}
	}
	return best;
}

void gateway_loops_accept(struct gateway_loops *all, int fd, struct tls_conn *tls, uint64_t client,
			  enum wire_format format, const uint8_t *p, size_t n)
{
	const struct new_connection c = { tls, client, fd, format };
	struct gateway_loop *l = least_loaded(all);

	if (!l) {
		ws_server_accept(all->ws, fd, tls, client, format, p, n);
		return;
	}
	atomic_fetch_add(&l->connections, 1);
	atomic_fetch_add(&all->io->n_on_other_loops, 1);
	batch_queue_put(l->control, CONTROL_ACCEPT, &c, sizeof c, p, n);
}

static void send_command(struct gateway_loop *l, enum control_type type, const void *p, size_t n)
{
	batch_queue_put(l->control, type, p, n, NULL, 0);
	batch_queue_flush(l->control);
}

void gateway_loops_set_keys(struct gateway_loops *all, const struct token_keys *keys)
{
	for (unsigned i = 0; i < all->n; i++) {
		struct token_keys *copy = token_keys_copy(keys);

		send_command(all->loop[i], CONTROL_KEYS, &copy, sizeof(struct token_keys *));
	}
}

void gateway_loops_drain(struct gateway_loops *all, unsigned steps_left)
{
	ws_server_drain(all->ws, steps_left);
	for (unsigned i = 0; i < all->n; i++)
		send_command(all->loop[i], CONTROL_DRAIN, &steps_left, sizeof steps_left);
}

void gateway_loops_shed(struct gateway_loops *all, uint32_t n)
{
	n -= sched_shed_connections(&all->io->sched, n);
	for (unsigned i = 0; n && i < all->n; i++) {
		uint32_t share = (n + all->n - 1) / all->n;

		send_command(all->loop[i], CONTROL_SHED, &share, sizeof share);
	}
}

void gateway_loops_poll(struct gateway_loops *all)
{
	for (unsigned i = 0; i < all->n; i++)
		relay_server_poll(all->loop[i]->relay_server);
}

void gateway_loops_flush(struct gateway_loops *all)
{
	for (unsigned i = 0; i < all->n; i++) {
		relay_server_flush(all->loop[i]->relay_server);
		batch_queue_flush(all->loop[i]->control);
	}
	share_buffer_budget(all, &all->io->sched, &all->reported_bytes, 2);
}
