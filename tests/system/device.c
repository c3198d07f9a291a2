/* The application on a device. It restarts by itself after a crash, and passes its events to the
 * ledger and the workloads. */
#include "base/alloc.h"
#include "client/api/modules.h"
#include "tests/system/world.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define RESTART_MAX_US (3 * SECONDS)
#define OPERATION_TIMEOUT_US (2 * MINUTES)

/* ---- Users ------------------------------------------------------------------------------- */

struct user *user_new(void)
{
	struct user *u = &world.users[world.n_users];

	if (world.n_users == USERS_MAX || world.n_devices == WORLD_DEVICES_MAX)
		return NULL;
	u->index = world.n_users++;
	snprintf(u->number, sizeof u->number, "+141555501%02u", u->index % 100);
	return u;
}

struct user *user_of(uint64_t id)
{
	FOR_USERS(u)
		if (id && u->id == id)
			return u;
	return NULL;
}

struct user *random_user(const struct user *except)
{
	struct user *found = NULL;
	unsigned n = 0;

	FOR_USERS(u)
		if (u != except && u->id && !u->scripted && one_in(++n))
			found = u;
	return found;
}

uint32_t devices_of(const struct user *u)
{
	uint32_t set = 0;

	FOR_DEVICES(d)
		if (d->user == u && device_is_active(d))
			set |= BIT(d);
	return set;
}

bool device_is_up(const struct device *d)
{
	return d->q && !d->crashed;
}

bool device_is_active(const struct device *d)
{
	return d->joined && !d->retired && !d->user->scripted;
}

void device_retire(struct device *d)
{
	trace("%s: retired", d->name);
	d->retired = true;
	d->user->lost_device = true;
	ledger_exempt_device(d, "the device was removed");
	/* A recipient that knows of the removal accepts nothing from the device any more, because
	 * it cannot tell what was sent before. */
	FOR_MESSAGES(m)
		FOR_DEVICES(other)
			if (m->from == d && !m->on[other->index].event_us)
				message_exempt(m, BIT(other), "the sending device was removed");
}

struct device *random_device(const struct user *u)
{
	struct device *found = NULL;
	unsigned n = 0;

	FOR_DEVICES(d)
		if ((!u || d->user == u) && device_is_active(d) && device_is_up(d) && one_in(++n))
			found = d;
	return found;
}

/* ---- Starting and ending ----------------------------------------------------------------- */

bool alert_has_cause(const struct device *d, const struct quipu_error *alert)
{
	return d->deceived ||
	       (d->got_stale_record && strstr(alert->message, "key log from before the restore"));
}

static void on_event(struct quipu *q, const struct quipu_event *event, void *arg)
{
	struct device *d = arg;
	const struct quipu_error *error = event->error;

	if (d->crashed)
		return;
	if (event->type == QUIPU_EVENT_STATE)
		trace("%s: %s %s", d->name, quipu_state_name(event->state), error->message);
	if (event->type == QUIPU_EVENT_WARNING || event->type == QUIPU_EVENT_SECURITY) {
		trace("%s: %s: %s", d->name, error->name, error->message);
		count("%s: %s", event->type == QUIPU_EVENT_WARNING ? "warning" : "security event",
		      error->name);
	}
	/* No device is ever copied or restored, so only the server can give cause. */
	if (event->type == QUIPU_EVENT_SECURITY &&
	    (!strcmp(error->name, "alarm") || !strcmp(error->name, "group-conflict")) &&
	    device_is_active(d) && !alert_has_cause(d, error))
		violation("%s raised a false alarm: %s", d->name, error->message);
	if (event->type == QUIPU_EVENT_STATE && event->state == QUIPU_STATE_STOPPED &&
	    device_is_active(d))
		violation("%s has stopped: %s", d->name, error->message);
	ledger_on_event(d, event);
	CALL_WORKLOADS(on_event, d, event);
	if (event->message && !world_has(&handlers_workload))
		quipu_acknowledge(q, event->cursor, NULL);
}

static char *database_path(const struct device *d)
{
	return xasprintf("%s/%s.db", world.directory, d->name);
}

static void trace_received(const struct device *d, const struct client_record *r, const char *what)
{
	trace("%s: record %" PRIu64 " from %c.%u, group %04x, class %u, flags %#x: %s", d->name,
	      r->n, user_of(r->from) ? 'a' + user_of(r->from)->index : '?', r->device,
	      (unsigned)(r->group >> 48), r->cls, r->flags, what);
}

static void on_delivery(struct quipu *q, const struct delivery_event *ev, const struct content *c)
{
	FOR_DEVICES(d) {
		if (d->q != q)
			continue;
		if (ev->type == DELIVERY_EV_RECORD)
			trace_received(d, ev->record,
				       !c			   ? "no content" :
				       c->reason == CONTENT_MISSED ? "RETRY for missed messages" :
								     content_kind_name(c->kind));
		CALL_WORKLOADS(on_delivery, d, ev, c);
	}
}

static void on_sessions(struct quipu *q, const struct sessions_event *ev)
{
	FOR_DEVICES(d) {
		if (d->q != q)
			continue;
		if (ev->type == SESSIONS_EV_ANSWER_UNREADABLE)
			trace_received(d, ev->record, "undecryptable");
		CALL_WORKLOADS(on_sessions, d, ev);
	}
}

static const struct runtime_module *const *observed_modules(void)
{
	static const struct runtime_module observer = { .on_delivery = on_delivery,
							.on_sessions = on_sessions };
	static const struct runtime_module *modules[32] = { &observer };

	for (unsigned i = 0; api_modules[i]; i++) {
		AN(i + 2 < sizeof modules / sizeof *modules);
		modules[i + 1] = api_modules[i];
	}
	return modules;
}

void device_start(struct device *d)
{
	const struct quipu_options options = {
		.consumer = "simulator", .send_receipts = true, .on_event = on_event, .arg = d
	};
	struct runtime_config config = { .modules = observed_modules(),
					 .host = host_open(d),
					 .options = &options,
					 .vault = d->vault,
					 .clock = &world.cluster.sim.clock,
					 .rand = &d->rand,
					 .attachments = host_attachment_ops(),
					 .message_mode = true };
	struct quipu_error error;
	struct err e;
	char *path;

	d->switched_off = false;
	if (d->q)
		return;
	trace("%s: starts", d->name);
	d->generation++;
	CALL_WORKLOADS(on_open, d, &config);
	path = database_path(d);
	if (db_open(&d->db, path, d->vault, &d->rand, &e))
		violation("%s cannot open its database: %s", d->name, e.msg);
	free(path);
	config.db = d->db;
	if (d->db && runtime_open(&d->q, &config, &error))
		violation("%s cannot start: %s", d->name, error.message);
	if (d->q)
		quipu_connect(d->q);
}

static void close_application(struct device *d)
{
	if (!d->q)
		return;
	d->generation++;
	runtime_close(d->q);
	d->q = NULL;
	db_close(d->db);
	sqlite_sim_restart(d->disk);
	if (d->crashed && one_in(2))
		memory_files_lose_power(&d->files);
	d->crashed = false;
}

void device_switch_off(struct device *d)
{
	trace("%s: switched off", d->name);
	d->switched_off = true;
	sqlite_sim_crash_at(d->disk, 0, false);
	close_application(d);
}

static void restart(void *arg)
{
	struct device *d = arg;

	if (!d->switched_off)
		device_start(d);
}

static void clean_up_crash(void *arg)
{
	struct device *d = arg;

	if (d->crashed)
		close_application(d);
	sim_after(&world.cluster.sim, -1, random_below(RESTART_MAX_US), restart, d);
}

/* This can run in the middle of any call into the library, which then continues without effect. */
static void on_crash(void *arg)
{
	struct device *d = arg;

	trace("%s: crashes", d->name);
	count("device crashes");
	d->crashed = true;
	d->generation++;
	host_disconnect(d, one_in(2));
	sim_after(&world.cluster.sim, -1, 0, clean_up_crash, d);
}

static bool on_file_change(void *arg)
{
	struct device *d = arg;

	if (!d->crashed && world.phase == PHASE_STORM && world_has(&crashes_workload) && one_in(60))
		sqlite_sim_crash(d->disk, one_in(2));
	return !d->crashed;
}

struct device *device_new(struct user *u)
{
	struct device *d = &world.devices[world.n_devices];
	char *path;

	if (world.n_devices == WORLD_DEVICES_MAX)
		return NULL;
	d->user = u;
	d->files = (struct memory_files){ .on_change = on_file_change, .arg = d };
	d->index = world.n_devices++;
	snprintf(d->name, sizeof d->name, "%c%u", 'a' + u->index, d->index % 100);
	rand_seeded(&d->rand, random_below(UINT64_MAX));
	prim_init();
	d->vault = vault_new(&d->rand);
	path = database_path(d);
	d->disk = sqlite_sim_new(path, random_below(UINT64_MAX), on_crash, d);
	free(path);
	device_start(d);
	return d;
}

/* ---- Calls and operations ---------------------------------------------------------------- */

static bool is_up_or_off(void *arg)
{
	const struct device *d = arg;

	return device_is_up(d) || d->switched_off;
}

bool device_await_up(struct device *d)
{
	task_until(is_up_or_off, d, PATIENCE_US);
	return device_is_up(d);
}

int device_call_result(struct device *d, int rv, const struct quipu_error *error, const char *name)
{
	trace("%s: %s: %s", d->name, name, d->crashed ? "crashed" : rv ? error->message : "ok");
	return d->crashed ? OUTCOME_UNKNOWN : rv;
}

struct wait {
	struct device *d;
	unsigned generation;
	const bool *finished;
};

static bool wait_has_ended(void *arg)
{
	const struct wait *w = arg;

	return *w->finished || w->d->generation != w->generation;
}

int device_await_op(struct device *d, struct quipu_op *op, const char *name)
{
	struct wait w = { d, d->generation, &op->finished };

	trace("%s: %s ...", d->name, name);
	if (!d->crashed)
		task_until(wait_has_ended, &w, OPERATION_TIMEOUT_US);
	if (d->crashed) /* the library must not refer to `op` after this function */
		close_application(d);
	if (d->generation != w.generation)
		return OUTCOME_UNKNOWN;
	if (op->finished)
		return device_call_result(d, op->error.code, &op->error, name);
	trace("%s: %s: timed out", d->name, name);
	quipu_cancel(d->q, op);
	return QUIPU_ERR_TIMEOUT;
}

void device_each_message(struct device *d,
			 void (*each)(struct device *d, const struct quipu_message *row))
{
	struct quipu_query query = { .limit = QUIPU_PAGE_MAX, .flags = QUIPU_QUERY_OLDEST };
	struct quipu_error error;
	struct quipu_page *page;

	for (bool more = true; more; quipu_free(page)) {
		if (quipu_get_messages(d->q, &query, &page, &error)) {
			violation("%s cannot read its timeline: %s", d->name, error.message);
			return;
		}
		for (size_t i = 0; i < page->n; i++)
			each(d, &page->items[i]);
		more = page->has_newer;
		query.after = page->newer;
	}
}

void device_send_content(struct device *d, uint64_t to, struct content *c)
{
	struct err e = { 0 };
	uint64_t id;

	if (runtime_enter(d->q, RUNTIME_ACTIVE | RUNTIME_DEVICE, NULL))
		return;
	sessions_send(d->q->sessions, to, c, 0, &id, &e);
	trace("%s: sends %s to %016" PRIx64 " %s", d->name, content_kind_name(c->kind), to, e.msg);
	runtime_leave(d->q, QUIPU_OK, NULL);
}

struct own_request {
	bool finished;
	unsigned status;
	struct buf *body;
};

static void on_own_response(void *arg, const struct client_response *response, const char *error)
{
	struct own_request *r = arg;

	(void)error;
	r->finished = true;
	r->status = response ? response->status : 0;
	if (response && r->body)
		buf_put(r->body, client_response_body(response), response->length);
}

unsigned device_request(struct device *d, const char *method, const char *path, const char *json,
			struct buf *response)
{
	struct client_request request = {
		.method = method, .path = path, .body = json, .body_len = json ? strlen(json) : 0
	};
	struct runtime_host *host = host_open(d);
	struct own_request r = { .body = response };
	struct wait w = { .d = d, .finished = &r.finished };
	char *token = NULL;
	void *handle;

	if (AWAIT(d, quipu_access_token, &token))
		return 0;
	request.token = token;
	w.generation = d->generation;
	handle = host->ops->request(host, &request, on_own_response, &r);
	quipu_free(token);
	task_until(wait_has_ended, &w, PATIENCE_US);
	if (!r.finished)
		host->ops->cancel(host, handle);
	return r.status;
}
