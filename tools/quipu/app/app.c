/* Opens the terminal client's device, runs its event loop, and reports errors and events. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "client/quipu_devices.h"
#include "tools/quipu/app/app.h"
#include "tools/quipu/app/view.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#define HANDOVER_MIN_MS 5000 /* a busy holder may keep the device for a few seconds */
#define BRIEF_SYNC_S 3
#define NOTICE_MAX 1000		 /* bytes, before escaping */
#define NOTICED_MAX 4096	 /* distinct notices that one sync remembers */
#define PROGRESS_INTERVAL_MS 200 /* between progress reports */

/* ---- Errors and notices ------------------------------------------------------------------ */

static bool lacks_admin(struct app *a, uint64_t group)
{
	struct quipu_group *g;
	bool lacks;

	if (!quipu_is_group(group) || quipu_get_group(a->q, group, &g, NULL))
		return false;
	lacks = !g->waiting; /* a waiting account gets no list of members */
	for (size_t i = 0; i < g->n_members; i++)
		lacks &= g->members[i].role != QUIPU_ROLE_ADMIN;
	quipu_free(g);
	return lacks;
}

/* Returns what the user can do about an error, starting with a separator, or "". */
static const char *find_hint(struct app *a, uint64_t conversation, const char *name)
{
	static const struct {
		const char *name, *hint;
	} hints[] = {
		{ "identity-changed", "; verify it with `quipu safety`" },
		{ "metadata", "; use --original to send it unchanged, including any location and "
			      "time metadata" },
		{ "no-recent-proof", "; if the operator has replaced the witnesses, run "
				     "`quipu monitor reset`" },
		{ "role", "; `quipu group members` lists the admins" },
		{ "unsent-messages", "; send them with `quipu flush`, or discard them with "
				     "`quipu cancel --all GROUP`" },
	};

	if (strcmp(name, "role") == 0 && lacks_admin(a, conversation))
		return "; the group has no admin and cannot get one, so create a new group";
	for (size_t i = 0; i < sizeof hints / sizeof hints[0]; i++)
		if (strcmp(hints[i].name, name) == 0)
			return hints[i].hint;
	return "";
}

const char *app_explain(struct app *a, uint64_t conversation, const char *problem)
{
	static char text[NOTICE_MAX];
	const char *explanation = strcmp(problem, "role") == 0 ?
					  "only admins can send messages to this group" :
					  quipu_explain(problem);
	bool has_name = strncmp(explanation, problem, strlen(problem)) == 0;

	snprintf(text, sizeof text, "%s%s%s%s", has_name ? "" : problem, has_name ? "" : ": ",
		 explanation, find_hint(a, conversation, problem));
	return text;
}

/* Displays a notice, and with --json an error event if `error_name` is not NULL. The text is
 * escaped, because it can quote the server or other users. */
__attribute__((format(printf, 3, 0))) static void show(struct app *a, const char *error_name,
						       const char *fmt, va_list ap)
{
	char raw[NOTICE_MAX];
	struct buf b = BUF_INIT;
	const char *text;

	vsnprintf(raw, sizeof raw, fmt, ap);
	text = view_escape(&b, raw, strlen(raw), false);
	app_end_progress(a);
	if (error_name && a->opt.json)
		view_event("error", "{s:s,s:s}", "error", view_safe(error_name), "detail", text);
	if (a->on_notice)
		a->on_notice(a, text);
	else
		fprintf(stderr, "quipu: %s\n", text);
	buf_release(&b);
}

int app_fail(struct app *a, const char *name, const char *fmt, ...)
{
	va_list ap;

	va_start(ap, fmt);
	show(a, name, fmt, ap);
	va_end(ap);
	return APP_FAILED;
}

void app_notice(struct app *a, const char *fmt, ...)
{
	va_list ap;

	va_start(ap, fmt);
	if (!a->opt.quiet)
		show(a, NULL, fmt, ap);
	va_end(ap);
}

static bool is_stopped(struct app *a, struct quipu_error *reason)
{
	return a->q && quipu_state(a->q, reason) == QUIPU_STATE_STOPPED;
}

bool app_is_linked_device(struct app *a)
{
	struct quipu_devices *list;
	bool linked = false;

	quipu_get_devices(a->q, &list, NULL);
	for (size_t i = 0; list && i < list->n; i++)
		linked |= list->items[i].current && !list->items[i].primary;
	quipu_free(list);
	return linked;
}

/* Returns the commands that make a stopped device work again. */
static const char *describe_recovery(struct app *a, const char *cause)
{
	bool removed = !strcmp(cause, "device-removed") || !strcmp(cause, "device-unknown");
	struct quipu_devices *list;
	bool primary = false, linked;

	quipu_get_devices(a->q, &list, NULL);
	for (size_t i = 0; list && i < list->n; i++)
		primary |= list->items[i].current && list->items[i].primary;
	linked = list && list->n && !primary; /* damaged keys leave no list */
	quipu_free(list);
	if (!strcmp(cause, "keys-displaced"))
		return "to recover, run `quipu register` again";
	if (primary && removed)
		return "your phone number was probably registered on another device. If that was "
		       "not you, run `quipu register` again and set a PIN with `quipu lock`. "
		       "Otherwise, run `quipu link`";
	return linked ? "to recover, run `quipu link` again" :
			"to recover, run `quipu register` or `quipu link` again";
}

/* Explains, once, why the device has stopped and how to recover. It is an error event only if
 * the command has failed because of it. */
static void report_stop(struct app *a, const struct quipu_error *reason, bool failed)
{
	if (a->stop_reported)
		return;
	a->stop_reported = true;
	app_fail(a, failed ? reason->name : NULL, "%s", reason->message);
	if (strcmp(reason->name, "elsewhere") == 0)
		app_fail(a, NULL, "if the other copy is no longer in use, repeat the command");
	if (quipu_account(a->q)->operator_token)
		app_fail(
			a, NULL,
			"to recover, ask the server's operator for %s and run `quipu login --token "
			"TOKEN`, or run `quipu link` in the same directory (%s); your messages are "
			"kept",
			strcmp(reason->name, "token") ? "a replacement device" : "a new token",
			a->opt.home);
	else
		app_fail(a, NULL, "%s in the same directory (%s); your messages are kept",
			 describe_recovery(a, reason->name), a->opt.home);
}

int app_report(struct app *a, const struct quipu_error *error)
{
	struct quipu_error reason;

	if (error->code != QUIPU_ERR_STOPPED)
		return app_fail(a, error->name, "%s%s", error->message,
				find_hint(a, a->chat, error->name));
	report_stop(a, is_stopped(a, &reason) ? &reason : error, true);
	return APP_FAILED;
}

/* A rate limit comes and goes with each message, so a reason is displayed only once. */
static void show_wait(struct app *a, uint64_t conversation, const char *reason)
{
	char *shown = map_get(&a->explained, conversation);
	const char *name = quipu_name(a->q, conversation);

	if (shown && strcmp(shown, reason) == 0)
		return;
	free(shown);
	map_put(&a->explained, conversation, xstrdup(reason));
	if (a->opt.json)
		view_event("waiting", "{s:o,s:s,s:s,s:s}", "conversation", view_id(conversation),
			   "name", name, "reason", reason, "detail", quipu_explain(reason));
	app_notice(a, "messages to %s are waiting: %s", view_name(a, conversation),
		   app_explain(a, conversation, reason));
}

/* Calls `each` for the conversations with pending messages, whose last message is one of them. */
static void for_each_backlog(struct app *a, uint64_t conversation,
			     void (*each)(struct app *a, const struct quipu_conversation *c))
{
	struct quipu_conversations *list = NULL;
	struct quipu_conversation *one = NULL;

	if (conversation)
		quipu_get_conversation(a->q, conversation, &one, NULL);
	else
		quipu_get_conversations(a->q, &list, NULL);
	for (size_t i = 0; i < (list ? list->n : one != NULL); i++) {
		const struct quipu_conversation *c = list ? &list->items[i] : one;

		if (c->last && c->last->delivery == QUIPU_DELIVERY_PENDING)
			each(a, c);
	}
	quipu_free(list);
	quipu_free(one);
}

static void explain_backlog(struct app *a, const struct quipu_conversation *c)
{
	if (*c->last->waiting)
		show_wait(a, c->id, c->last->waiting);
}

void app_explain_wait(struct app *a, uint64_t conversation)
{
	for_each_backlog(a, conversation, explain_backlog);
}

static void report_backlog(struct app *a, const struct quipu_conversation *c)
{
	app_notice(a, "not sent to %s yet: %s", view_name(a, c->id),
		   *c->last->waiting ? app_explain(a, c->id, c->last->waiting) :
		   a->offline	     ? "the server is unreachable" :
				       "the server has not responded");
}

void app_report_pending(struct app *a, uint64_t conversation, uint64_t n)
{
	if (!n)
		return;
	if (!a->stop_reported)
		for_each_backlog(a, conversation, report_backlog);
	app_notice(a, "%" PRIu64 " message(s) not acknowledged yet; kept in the outbox%s", n,
		   a->stop_reported ? "" :
				      " (see `quipu outbox`, `quipu flush` and `quipu cancel`)");
}

/* ---- Events ------------------------------------------------------------------------------ */

void app_end_progress(struct app *a)
{
	progress_end(&a->bar);
	a->bar.shown = false;
	a->bar_label[0] = 0;
}

static void show_progress(struct app *a, const struct quipu_event *ev)
{
	static const char *const action[] = { [QUIPU_PHASE_ENCRYPT] = "encrypting",
					      [QUIPU_PHASE_UPLOAD] = "sending",
					      [QUIPU_PHASE_DOWNLOAD] = "downloading" };
	char label[sizeof a->bar_label];
	uint64_t now = uv_now(&a->loop);

	if (ev->phase == QUIPU_PHASE_DOWNLOAD && !ev->op)
		return; /* automatic downloads are silent */
	a->last_warning[0] = 0;
	if (ev->done < ev->total && now < a->progress_ms + PROGRESS_INTERVAL_MS)
		return;
	a->progress_ms = now;
	snprintf(label, sizeof label, "%s %s", action[ev->phase], view_safe(ev->name));
	if (a->on_progress) {
		a->on_progress(a, label, (unsigned)(ev->total ? ev->done * 100 / ev->total : 100));
	} else if (a->opt.json && ev->phase != QUIPU_PHASE_DOWNLOAD) {
		view_library_event(a, ev);
	} else if (!a->opt.json) {
		if (strcmp(label, a->bar_label) != 0) {
			app_end_progress(a);
			memcpy(a->bar_label, label, sizeof label);
			progress_begin(&a->bar, a->bar_label, ev->total, a->opt.quiet);
		}
		a->bar.done = ev->done; /* it can move backwards after a lost connection */
		progress_add(&a->bar, 0, false);
	}
}

/* The interactive chat, which displays notices itself, has no use for --timeout. */
static const char *retry_hint(const struct app *a)
{
	if (a->on_notice || a->opt.timeout_s >= 0)
		return "; trying again";
	return "; trying again until interrupted (--timeout limits the wait)";
}

static void show_state(struct app *a, const struct quipu_event *ev)
{
	if (ev->state == QUIPU_STATE_STOPPED && a->connected) {
		report_stop(a, ev->error, true);
		a->status = APP_FAILED;
	} else if (ev->state == QUIPU_STATE_OFFLINE && ev->error && ev->error->code) {
		/* Each attempt goes to the next gateway. */
		if (ev->error->code == QUIPU_ERR_NETWORK &&
		    ++a->failed_attempts < quipu_account(a->q)->n_gateways)
			return;
		if (!a->offline && a->connected)
			app_notice(a, "not connected (%s)%s", ev->error->message, retry_hint(a));
		a->offline = true;
	} else if (ev->state == QUIPU_STATE_ONLINE || ev->state == QUIPU_STATE_STANDBY) {
		a->offline = false;
		a->failed_attempts = 0;
	}
}

static void show_approval(struct app *a, const struct quipu_group *g, uint64_t account)
{
	const char *group = quipu_name(a->q, g->id), *member = quipu_name(a->q, account);
	bool allowed = account != quipu_account(a->q)->id &&
		       (g->role == QUIPU_ROLE_ADMIN || !(g->rules & QUIPU_RULE_ADD));

	if (!allowed)
		app_notice(a, "%s: %s must be approved by %s to read and write%s", group,
			   account == quipu_account(a->q)->id ? "you" : view_name(a, account),
			   g->rules & QUIPU_RULE_ADD ? "an admin" : "another member",
			   g->rules & QUIPU_RULE_ADD ? find_hint(a, g->id, "role") : "");
	else
		app_notice(
			a,
			"%s: %s must be approved to read and write; compare `quipu safety %s%s`, "
			"then run `quipu group approve %s%s %s`",
			group, view_name(a, account), *member == '-' ? "-- " : "",
			view_quote(member), *group == '-' || *member == '-' ? "-- " : "",
			view_quote(group), view_quote(member));
}

/* A later change in the same sync can settle an approval, so this reads the current state. */
static void show_approvals(struct app *a)
{
	MAP_FOREACH(slot, &a->unapproved) {
		struct quipu_group *g;

		if (quipu_get_group(a->q, slot->key, &g, NULL))
			continue;
		for (size_t i = 0; g->role && i < g->n_members; i++)
			if (g->members[i].unapproved)
				show_approval(a, g, g->members[i].account);
		quipu_free(g);
	}
	map_release(&a->unapproved);
	map_init(&a->unapproved);
}

static bool is_syncing(struct app *a)
{
	return a->opt.sync || quipu_state(a->q, NULL) == QUIPU_STATE_SYNCING;
}

/* A backlog can cause the same event many times. Outside a sync, each one is news. */
static bool is_repeated_in_sync(struct app *a, const struct quipu_event *ev)
{
	const struct hash_part parts[] = { { &ev->id, sizeof ev->id },
					   { ev->error->message, strlen(ev->error->message) } };
	uint8_t hash[SHA256_LEN];

	sha256_parts(parts, 2, hash);
	return is_syncing(a) && a->noticed.len < NOTICED_MAX &&
	       map_put(&a->noticed, get_u64(hash), a);
}

static void show_security_event(struct app *a, const struct quipu_event *ev)
{
	const struct quipu_error *e = ev->error;

	if (a->opt.json)
		view_library_event(a, ev);
	if (strcmp(e->name, "approval") == 0) {
		map_put(&a->unapproved, ev->id, a);
		return;
	}
	if (is_repeated_in_sync(a, ev))
		return;
	/* --quiet does not hide signs of an attack. */
	if (!a->opt.quiet || !strcmp(e->name, "alarm") || !strcmp(e->name, "identity-changed") ||
	    !strcmp(e->name, "group-conflict") || !strcmp(e->name, "number-changed") ||
	    !strcmp(e->name, "server-restored") || !strcmp(e->name, "keys-withdrawn"))
		app_fail(a, NULL, "%s: %s%s", view_name(a, ev->id), e->message,
			 find_hint(a, ev->id, e->name));
}

/* Repeats no warning, and omits those that a reported outage explains. */
static void show_warning(struct app *a, const struct quipu_error *e)
{
	a->warned = true;
	if (strcmp(e->name, "upload-failed") == 0) {
		app_report(a, e);
	} else if (strcmp(e->name, "key-log-unchecked") == 0) {
		app_notice(a, "%s; check again later with `quipu monitor`", e->message);
	} else if (strcmp(e->name, a->last_warning) != 0 &&
		   !(a->offline && e->code == QUIPU_ERR_NETWORK)) {
		bool explain = e->code == QUIPU_ERR_NETWORK && !strstr(e->message, " again");

		app_notice(a, "%s%s", e->message, explain ? retry_hint(a) : "");
		memcpy(a->last_warning, e->name, sizeof a->last_warning);
	}
}

static void on_event(struct quipu *q, const struct quipu_event *ev, void *arg)
{
	struct app *a = arg;

	(void)q;
	if (ev->type == QUIPU_EVENT_STATE)
		show_state(a, ev);
	else if (ev->type == QUIPU_EVENT_SECURITY)
		show_security_event(a, ev);
	else if (ev->type == QUIPU_EVENT_WARNING)
		show_warning(a, ev->error);
	else if (ev->type == QUIPU_EVENT_UPDATED && *ev->message->waiting)
		show_wait(a, ev->message->conversation, ev->message->waiting);
	else if (ev->type == QUIPU_EVENT_PROGRESS)
		show_progress(a, ev);
	else if (ev->type == QUIPU_EVENT_STAGED && a->opt.json)
		view_library_event(a, ev);
	/* A command that ends after a sync displays them when it disconnects. */
	if (a->unapproved.len && !a->opt.sync && quipu_state(a->q, NULL) == QUIPU_STATE_ONLINE)
		show_approvals(a);
	if (a->noticed.len && !is_syncing(a)) {
		map_release(&a->noticed);
		map_init(&a->noticed);
	}
	if (a->on_event)
		a->on_event(a, ev);
	app_wake(a);
}

/* ---- Waiting ----------------------------------------------------------------------------- */

void app_wake(struct app *a)
{
	uv_stop(&a->loop); /* the loop may be about to block in this iteration */
}

static void on_deadline(uv_timer_t *timer)
{
	struct app *a = timer->data;

	a->status = a->status ? a->status : APP_TIMEOUT;
	app_wake(a);
}

static void on_signal(uv_signal_t *signal, int number)
{
	struct app *a = signal->data;

	(void)number;
	a->interrupted = true;
	on_deadline(&a->deadline);
}

static void on_suspend_signal(uv_signal_t *signal, int number)
{
	struct app *a = signal->data;

	(void)number;
	a->suspending = true;
	app_wake(a);
}

/* Carries out a Ctrl-Z once that does not keep the device from other processes. */
static void suspend_if_due(struct app *a)
{
	if (!a->suspending || (a->q && !quipu_release(a->q)))
		return;
	a->suspending = false;
	uv_signal_stop(&a->sigtstp); /* restores the default action */
	if (a->on_suspend)
		a->on_suspend(a, true);
	raise(SIGTSTP);
	if (a->on_suspend)
		a->on_suspend(a, false);
}

int app_step(struct app *a)
{
	/* Time spent before the first wait does not count toward --timeout. */
	if (!a->deadline_set && a->opt.timeout_s >= 0) {
		uv_update_time(&a->loop);
		uv_timer_start(&a->deadline, on_deadline, (uint64_t)(a->opt.timeout_s * 1000), 0);
	}
	a->deadline_set = true;
	uv_signal_start(&a->sigint, on_signal, SIGINT);
	uv_signal_start(&a->sigterm, on_signal, SIGTERM);
	uv_signal_start(&a->sigtstp, on_suspend_signal, SIGTSTP);
	if (!a->status)
		uv_run(&a->loop, UV_RUN_ONCE);
	suspend_if_due(a);
	return a->status;
}

static void on_op_done(struct quipu_op *op)
{
	app_wake(op->arg);
}

struct quipu_op app_op(struct app *a)
{
	return (struct quipu_op){ .done = on_op_done, .arg = a };
}

int app_await(struct app *a, struct quipu_op *op)
{
	while (!op->finished && !app_step(a))
		;
	app_end_progress(a);
	if (op->finished)
		return APP_OK;
	quipu_cancel(a->q, op);
	return a->status;
}

int app_await_online(struct app *a, struct quipu_op *op)
{
	a->connected = true; /* an operation connects if it needs to */
	return app_await(a, op);
}

int app_wait(struct app *a, struct quipu_op *op)
{
	int rv = app_await_online(a, op);

	return rv ? rv : op->error.code ? app_report(a, &op->error) : APP_OK;
}

void app_connect(struct app *a)
{
	struct quipu_error reason;

	a->connected = true;
	quipu_connect(a->q);
	if (is_stopped(a, &reason)) {
		report_stop(a, &reason, true);
		a->status = APP_FAILED;
	}
}

void app_disconnect(struct app *a)
{
	struct quipu_op op = app_op(a);

	if (a->connected) {
		a->connected = false;
		quipu_disconnect(a->q, &op);
		while (!op.finished)
			uv_run(&a->loop, UV_RUN_ONCE);
	}
	show_approvals(a);
	/* Until the next wait, signals end the process again. */
	uv_signal_stop(&a->sigint);
	uv_signal_stop(&a->sigterm);
	uv_signal_stop(&a->sigtstp);
}

int app_sync(struct app *a)
{
	struct quipu_op op = app_op(a);

	quipu_sync(a->q, &op);
	return app_wait(a, &op);
}

static void sync_unless_offline(struct app *a, struct quipu_op *op)
{
	quipu_sync(a->q, op);
	while (!op->finished && !a->offline && !app_step(a))
		;
	if (op->finished)
		return;
	quipu_cancel(a->q, op);
	op->error.code = QUIPU_OK;
}

static void on_patience_ended(uv_timer_t *timer)
{
	app_wake(timer->data);
}

void app_sync_briefly(struct app *a)
{
	static uv_timer_t patience; /* static because closing it completes in app_exit() */
	struct quipu_op op = app_op(a);
	double limit_s = a->opt.timeout_s >= 0 && a->opt.timeout_s < 2 * BRIEF_SYNC_S ?
				 a->opt.timeout_s / 2 :
				 BRIEF_SYNC_S;

	uv_timer_init(&a->loop, &patience);
	patience.data = a;
	uv_update_time(&a->loop);
	uv_timer_start(&patience, on_patience_ended, (uint64_t)(limit_s * 1000), 0);
	a->connected = true;
	quipu_sync(a->q, &op);
	while (!op.finished && uv_is_active((uv_handle_t *)&patience) && !app_step(a))
		;
	uv_close((uv_handle_t *)&patience, NULL);
	if (!op.finished)
		quipu_cancel(a->q, &op);
}

int app_try_sync(struct app *a)
{
	struct quipu_op op = app_op(a);

	a->connected = true;
	sync_unless_offline(a, &op);
	return op.error.code ? app_report(a, &op.error) : a->status;
}

int app_flush_group_keys(struct app *a, uint64_t conversation)
{
	/* Another process that holds the connection sends them, and need not be interrupted. */
	if (!quipu_is_group(conversation) || quipu_state(a->q, NULL) == QUIPU_STATE_STANDBY)
		return APP_OK;
	return app_try_sync(a);
}

bool app_probe_stopped(struct app *a)
{
	struct quipu_op op = app_op(a);

	if (!is_stopped(a, NULL))
		sync_unless_offline(a, &op);
	return is_stopped(a, NULL);
}

/* ---- Lifecycle --------------------------------------------------------------------------- */

void app_init(struct app *a)
{
	map_init(&a->explained);
	map_init(&a->noticed);
	map_init(&a->unapproved);
	AZ(uv_loop_init(&a->loop));
	AZ(uv_timer_init(&a->loop, &a->deadline));
	AZ(uv_signal_init(&a->loop, &a->sigint));
	AZ(uv_signal_init(&a->loop, &a->sigterm));
	AZ(uv_signal_init(&a->loop, &a->sigtstp));
	a->deadline.data = a->sigint.data = a->sigterm.data = a->sigtstp.data = a;
}

static void close_device(struct app *a)
{
	app_disconnect(a);
	quipu_close(a->q);
	a->q = NULL;
}

/* A short --timeout also shortens the wait for a process that does not hand the device over. */
static unsigned handover_ms(const struct app *a)
{
	double ms = a->opt.timeout_s * 1000;

	if (ms < 0 || ms > QUIPU_BUSY_MS)
		return QUIPU_BUSY_MS;
	return ms < HANDOVER_MIN_MS ? HANDOVER_MIN_MS : (unsigned)ms;
}

static int open_device(struct app *a, bool create)
{
	const char *passphrase = getenv("QUIPU_PASSPHRASE");
	const struct quipu_options options = {
		.directory = a->opt.home,
		.create = create,
		.passphrase = passphrase && *passphrase ? passphrase : NULL,
		.gateways = a->opt.gateway,
		.n_gateways = create ? a->opt.n_gateways : 0,
		.ca_file = create ? a->opt.ca : NULL,
		.agent = "quipu-terminal/1",
		.consumer = a->consumer,
		.send_receipts = a->send_receipts,
		/* Only a command that handles events may create a consumer. */
		.on_event = a->consumer && !a->on_event ? NULL : on_event,
		.arg = a,
		.uv_loop = &a->loop,
		.handover_ms = handover_ms(a),
		.allow_read_only = !create && !a->consumer,
	};
	struct quipu_error e;
	int rv;

	close_device(a);
	rv = quipu_open(&a->q, &options, &e);
	if (!rv || (rv == QUIPU_ERR_NO_ACCOUNT && !create))
		return APP_OK;
	if (rv == QUIPU_ERR_INVALID && create)
		return cli_usage_error("invalid --gateway or --ca: %s", view_safe(e.message));
	if (rv == QUIPU_ERR_PASSPHRASE)
		return app_fail(a, e.name, "%s; set QUIPU_PASSPHRASE", e.message);
	return app_report(a, &e);
}

int app_open_if_exists(struct app *a)
{
	return open_device(a, false);
}

int app_create(struct app *a)
{
	return open_device(a, true);
}

int app_open(struct app *a)
{
	int rv = open_device(a, false);

	if (!rv && (!a->q || !quipu_account(a->q)->id))
		return app_fail(
			a, "profile",
			"no profile in %s: create one with `quipu register`, `quipu link` or "
			"`quipu login`",
			a->opt.home);
	return rv;
}

int app_resolve(struct app *a, const char *name, uint64_t *id)
{
	struct quipu_error e;
	int rv = quipu_resolve(a->q, name, id, &e);

	if (rv == QUIPU_ERR_NOT_FOUND)
		return app_fail(
			a, "not-found",
			"%s has no contact named \"%s\": add it with `quipu contacts add`, or "
			"use a name from `quipu chats` or a 16-digit account ID",
			quipu_account(a->q)->name, name);
	return rv ? app_report(a, &e) : APP_OK;
}

/* Resolves a name, or else a phone number, which is looked up unless it is known. */
static int resolve_chat(struct app *a, const char *name, uint64_t *id)
{
	char e164[QUIPU_NUMBER_SIZE];
	struct quipu_op op = app_op(a);
	int rv;

	if (quipu_resolve(a->q, name, id, NULL) != QUIPU_ERR_NOT_FOUND ||
	    quipu_complete_number(a->q, name, e164, NULL))
		return app_resolve(a, name, id);
	if (quipu_resolve(a->q, e164, id, NULL) == QUIPU_OK)
		return APP_OK;
	quipu_find(a->q, &name, 1, id, &op);
	rv = app_wait(a, &op);
	return rv || *id ? rv : app_fail(a, "not-found", APP_NUMBER_NOT_FOUND, e164);
}

int app_open_chat(struct app *a, const char *name, uint64_t *id)
{
	int rv = app_open(a);

	*id = 0;
	if (!rv && a->opt.sync) {
		rv = app_sync(a);
		app_disconnect(a);
	}
	if (!rv && name)
		rv = resolve_chat(a, name, id);
	a->chat = *id;
	return rv;
}

int app_exit(struct app *a, int status)
{
	struct quipu_error reason;

	a->on_event = NULL; /* the command's state is gone */
	a->on_notice = NULL;
	a->on_progress = NULL;
	if (status != APP_USAGE && is_stopped(a, &reason))
		report_stop(a, &reason, false);
	if (status == APP_TIMEOUT && !a->interrupted)
		app_notice(a, "timed out after %g s (--timeout)", a->opt.timeout_s);
	close_device(a);
	uv_close((uv_handle_t *)&a->deadline, NULL);
	uv_close((uv_handle_t *)&a->sigint, NULL);
	uv_close((uv_handle_t *)&a->sigterm, NULL);
	uv_close((uv_handle_t *)&a->sigtstp, NULL);
	while (uv_run(&a->loop, UV_RUN_DEFAULT))
		;
	uv_loop_close(&a->loop);
	MAP_FOREACH(slot, &a->explained)
		free(slot->val);
	map_release(&a->explained);
	map_release(&a->noticed);
	map_release(&a->unapproved);
	return status;
}
