/* The native host of libquipu: runs the runtime (client/runtime/host.h) on a libuv loop.
 *
 * After input, the runtime runs at once, so that no transaction stays open while other callbacks or
 * the application run. A wake starts an idle handle instead, which costs nothing while stopped. */
#include "base/alloc.h"
#include "base/media/image_job.h"
#include "client/api/modules.h"
#include "client/runtime/runtime.h"
#include "client/uv/directory.h"
#include "client/uv/engine.h"
#include "client/uv/host.h"
#include "client/uv/lock.h"
#include "client/uv/network_watch.h"

#include <stdlib.h>

struct host {
	struct runtime_host base;
	struct quipu *q;
	struct device_directory directory;
	struct file_directory files;
	struct child_pool *children; /* NULL until needed */
	struct device_lock *lock;    /* NULL if the device is in memory */
	struct client_rest *rest;    /* idle; each request uses a client that shares its state */
	struct client_uv *driver;    /* NULL unless an engine is attached */
	struct network_watch *watch; /* likewise */
	uv_loop_t *loop;
	bool owns_loop;
	unsigned handover_ms;
	uv_idle_t idle;
	uv_timer_t deadline, poll_timeout;
	unsigned handles; /* of those three, the ones not yet closed */
	bool woken;	  /* runtime_run() is due */
	bool stay_awake;  /* the loop must not block in this iteration */
};

struct request {
	struct host *host;
	struct client_rest *rest;
	void (*done)(void *arg, const struct client_response *response, const char *error);
	void *arg;
};

static struct host *host_of(struct runtime_host *base)
{
	return container_of(base, struct host, base);
}

uv_loop_t *host_loop(struct runtime_host *base)
{
	return host_of(base)->loop;
}

struct file_directory *host_files(struct runtime_host *base)
{
	return &host_of(base)->files;
}

struct child_pool *host_children(struct runtime_host *base)
{
	struct host *h = host_of(base);

	if (!h->children)
		h->children = child_pool_open(h->loop, IMAGE_CONCURRENCY);
	return h->children;
}

struct client_rest *host_open_rest(struct runtime_host *base)
{
	return client_rest_share(host_of(base)->rest);
}

/* ---- Running the runtime -------------------------------------------------------------------- */

static void on_idle(uv_idle_t *idle);

/* uv_run(UV_RUN_ONCE) blocks even after it has run timers or idle callbacks. This prevents that,
 * so that its caller sees the events that they have delivered. */
static void stay_awake(struct host *h)
{
	h->stay_awake = true;
	uv_idle_start(&h->idle, on_idle);
}

static void wake(struct runtime_host *base)
{
	struct host *h = host_of(base);

	h->woken = true;
	uv_idle_start(&h->idle, on_idle);
}

static void on_deadline(uv_timer_t *t)
{
	struct host *h = t->data;

	wake(&h->base);
}

static void run_core(void *arg)
{
	struct host *h = arg;
	uint64_t deadline, now;

	h->woken = false;
	runtime_run(h->q);
	stay_awake(h);
	deadline = runtime_deadline_us(h->q);
	if (deadline == UINT64_MAX) {
		uv_timer_stop(&h->deadline);
		return;
	}
	now = clock_us(&clock_real);
	uv_update_time(h->loop);
	uv_timer_start(&h->deadline, on_deadline, deadline > now ? (deadline - now) / 1000 + 1 : 0,
		       0);
}

static void on_idle(uv_idle_t *idle)
{
	struct host *h = idle->data;

	if (h->woken)
		run_core(h);
	if (!h->stay_awake)
		uv_idle_stop(idle);
	h->stay_awake = false;
}

/* ---- Requests ---------------------------------------------------------------------------- */

static void cancel_request(struct runtime_host *base, void *handle)
{
	struct request *r = handle;

	(void)base;
	client_rest_close(r->rest, NULL, NULL);
	free(r);
}

static void on_response(void *arg, const struct client_response *response, const char *error)
{
	struct request *r = arg;
	struct host *h = r->host;

	r->done(r->arg, response, error);
	cancel_request(&h->base, r);
	run_core(h);
}

static void *start_request(struct runtime_host *base, const struct client_request *request,
			   void (*done)(void *arg, const struct client_response *response,
					const char *error),
			   void *arg)
{
	struct host *h = host_of(base);
	struct request *r = xmalloc(sizeof *r);

	*r = (struct request){ h, client_rest_share(h->rest), done, arg };
	AN(client_rest_call(r->rest, request, on_response, r));
	return r;
}

static void discard_connections(struct runtime_host *base, bool unresponsive)
{
	(void)unresponsive;
	client_rest_discard_connections(host_of(base)->rest);
}

/* ---- The engine's connection ------------------------------------------------------------- */

static void on_network_changed(void *arg)
{
	quipu_check_connection(((struct host *)arg)->q);
}

static void attach(struct runtime_host *base, struct delivery_engine *engine)
{
	struct host *h = host_of(base);

	AZ(h->driver);
	h->driver = client_uv_open(h->loop, engine, h->directory.ca, run_core, h);
	h->watch = network_watch_open(h->loop, on_network_changed, h);
	wake(base);
}

static void detach(struct runtime_host *base)
{
	struct host *h = host_of(base);

	if (h->driver)
		client_uv_close(h->driver);
	network_watch_close(h->watch);
	h->driver = NULL;
	h->watch = NULL;
}

static void pump(struct runtime_host *base)
{
	if (host_of(base)->driver)
		client_uv_pump(host_of(base)->driver);
}

static const char *connection_error(struct runtime_host *base)
{
	return host_of(base)->driver ? client_uv_error(host_of(base)->driver) : "";
}

/* ---- The directory ----------------------------------------------------------------------- */

static int lock(struct runtime_host *base, bool wait, struct err *e)
{
	struct host *h = host_of(base);
	int rv = h->lock ? device_lock_acquire(h->lock, wait ? h->handover_ms : 0, e) : 0;

	uv_update_time(h->loop);
	return rv;
}

static void unlock(struct runtime_host *base)
{
	if (host_of(base)->lock)
		device_lock_release(host_of(base)->lock);
}

static bool lock_wanted(struct runtime_host *base)
{
	return host_of(base)->lock && device_lock_wanted(host_of(base)->lock);
}

static void notify_holder(struct runtime_host *base)
{
	if (host_of(base)->lock)
		device_lock_notify(host_of(base)->lock);
}

static int save_account(struct runtime_host *base, const struct quipu_account *account,
			const char *token, struct err *e)
{
	return device_directory_save_account(&host_of(base)->directory, account, token, e);
}

static const struct runtime_host_ops host_ops = {
	.wake = wake,
	.request = start_request,
	.cancel = cancel_request,
	.discard_connections = discard_connections,
	.attach = attach,
	.detach = detach,
	.pump = pump,
	.connection_error = connection_error,
	.lock = lock,
	.unlock = unlock,
	.lock_wanted = lock_wanted,
	.notify_holder = notify_holder,
	.save_account = save_account,
};

/* ---- Opening and closing ----------------------------------------------------------------- */

static void on_handle_closed(uv_handle_t *handle)
{
	struct host *h = handle->data;

	if (--h->handles == 0)
		free(h);
}

static void close_host(struct host *h)
{
	uv_loop_t *own_loop = h->owns_loop ? h->loop : NULL;

	detach(&h->base);
	child_pool_close(h->children);
	file_directory_release(&h->files);
	device_directory_close(&h->directory);
	device_lock_free(h->lock);
	if (h->rest)
		client_rest_close(h->rest, NULL, NULL);
	uv_close((uv_handle_t *)&h->idle, on_handle_closed);
	uv_close((uv_handle_t *)&h->deadline, on_handle_closed);
	uv_close((uv_handle_t *)&h->poll_timeout, on_handle_closed);
	if (!own_loop)
		return;
	uv_run(own_loop, UV_RUN_DEFAULT);
	AZ(uv_loop_close(own_loop));
	free(own_loop);
}

static struct host *create_host(uv_loop_t *loop, bool owns_loop)
{
	struct host *h = xcalloc(1, sizeof *h);

	h->base.ops = &host_ops;
	h->loop = loop;
	h->owns_loop = owns_loop;
	AZ(uv_idle_init(loop, &h->idle));
	AZ(uv_timer_init(loop, &h->deadline));
	AZ(uv_timer_init(loop, &h->poll_timeout));
	h->idle.data = h->deadline.data = h->poll_timeout.data = h;
	h->handles = 3;
	return h;
}

static int open_core(struct host *h, const struct quipu_options *options, struct quipu_error *error)
{
	const struct device_directory *d = &h->directory;
	const struct runtime_config config = {
		.modules = api_modules,
		.host = &h->base,
		.options = options,
		.db = d->db,
		.vault = d->vault,
		.clock = &clock_real,
		.rand = &rand_real,
		.gateways = (const char *const *)d->gateways,
		.n_gateways = d->n_gateways,
		.ca_file = d->ca,
		.token = d->profile.token,
		.name = d->profile.name,
		.attachments = &native_attachment_ops,
	};

	file_directory_init(&h->files, d->path);
	AZ(client_rest_open(&h->rest, h->loop, config.gateways, d->n_gateways, d->ca, NULL));
	if (d->path)
		h->lock = device_lock_new(h->loop, d->path, run_core, h);
	return runtime_open(&h->q, &config, error);
}

int quipu_open(struct quipu **out, const struct quipu_options *options, struct quipu_error *error)
{
	uv_loop_t *loop = options->uv_loop ? options->uv_loop : xcalloc(1, sizeof *loop);
	int rv = options->uv_loop ? 0 : uv_loop_init(loop);
	struct host *h;

	*out = NULL;
	if (rv) {
		free(loop);
		return runtime_fail(error, QUIPU_ERR_STORAGE, "store",
				    "cannot create an event loop: %s", uv_strerror(rv));
	}
	h = create_host(loop, !options->uv_loop);
	h->handover_ms = options->handover_ms ? options->handover_ms : QUIPU_BUSY_MS;
	rv = device_directory_open(&h->directory, options, error);
	if (!rv)
		rv = open_core(h, options, error);
	if (rv) {
		close_host(h);
		return rv;
	}
	wake(&h->base);
	*out = h->q;
	return QUIPU_OK;
}

void quipu_close(struct quipu *q)
{
	struct host *h = q ? host_of(q->host) : NULL;

	if (!h)
		return;
	runtime_close(q);
	close_host(h);
}

/* ---- Waiting ----------------------------------------------------------------------------- */

static void on_poll_timeout(uv_timer_t *t)
{
	stay_awake(t->data);
}

void quipu_poll(struct quipu *q, int timeout_ms)
{
	struct host *h = host_of(q->host);

	/* Even without a limit, the timer keeps a loop that has no other work from returning. */
	uv_update_time(h->loop);
	uv_timer_start(&h->poll_timeout, on_poll_timeout,
		       timeout_ms < 0 ? UINT64_MAX : (uint64_t)timeout_ms, 0);
	uv_run(h->loop, UV_RUN_ONCE);
	uv_timer_stop(&h->poll_timeout);
}

int quipu_wait(struct quipu *q, struct quipu_op *op, int timeout_ms)
{
	uint64_t end_ms = clock_ms(&clock_real) + (uint64_t)timeout_ms;
	int left_ms = timeout_ms;
	struct quipu_error cause;

	while (!op->finished) {
		uint64_t now_ms;

		quipu_poll(q, left_ms);
		now_ms = clock_ms(&clock_real);
		if (timeout_ms < 0)
			continue;
		if (now_ms >= end_ms)
			break;
		left_ms = (int)(end_ms - now_ms);
	}
	if (op->finished)
		return op->error.code;
	quipu_state(q, &cause);
	quipu_cancel(q, op);
	op->finished = true;
	return runtime_fail(&op->error, QUIPU_ERR_TIMEOUT, "timeout", "timed out after %d ms%s%s",
			    timeout_ms, cause.code ? ": " : "", cause.code ? cause.message : "");
}
