/* Lifecycle of the terminal client: opens the store and the engine, runs the event loop, and
 * turns engine and encryption events into notices for the user. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/proto/message_class.h"
#include "client/uv/upload.h"
#include "client/messenger/account_state.h"
#include "tools/lib/keyfile.h"
#include "tools/lib/plain.h"
#include "tools/quipu/history_transfer.h"
#include "tools/quipu/snapshot.h"

#include <jansson.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void print_json_error(const struct options *o, const char *name, const char *text)
{
	json_t *j;

	if (!o->json)
		return;
	j = json_pack("{s:s,s:s,s:s}", "event", "error", "error", name, "detail", text);
	json_dumpf(j, stdout, JSON_COMPACT);
	puts("");
	json_decref(j);
}

int app_fail(const struct options *o, const char *name, const char *fmt, ...)
{
	char text[600];
	va_list ap;

	va_start(ap, fmt);
	vsnprintf(text, sizeof text, fmt, ap);
	va_end(ap);
	print_json_error(o, name, text);
	fprintf(stderr, "quipu: %s\n", text);
	return APP_FAILED;
}

__attribute__((format(printf, 2, 3))) static void show_notice(struct app *a, const char *fmt, ...)
{
	char text[600];
	va_list ap;

	va_start(ap, fmt);
	vsnprintf(text, sizeof text, fmt, ap);
	va_end(ap);
	if (a->notice)
		a->notice(a, text);
	else
		fprintf(stderr, "quipu: %s\n", text);
}

int app_report_error(struct app *a, const char *name, const char *fmt, ...)
{
	char text[600];
	va_list ap;

	va_start(ap, fmt);
	vsnprintf(text, sizeof text, fmt, ap);
	va_end(ap);
	print_json_error(a->opt, name, text);
	show_notice(a, "%s", text);
	return APP_FAILED;
}

int app_load_profile(struct app *a, const struct options *o)
{
	struct err e;
	int rv;

	memset(a, 0, sizeof *a);
	a->opt = o;
	if (profile_load(&a->profile, o->home, &e))
		return app_fail(o, "profile", "%s", e.msg);
	rv = keyfile_open(&a->vault, o->home, false, &e);
	if (rv && rv != ERR_NOT_FOUND) {
		profile_release(&a->profile);
		return app_fail(o, "key", "%s", e.msg);
	}
	return APP_OK;
}

void app_release(struct app *a)
{
	vault_free(a->vault);
	a->vault = NULL;
	profile_release(&a->profile);
}

char *app_store_path(const struct profile *p)
{
	return xasprintf("%s/device.log", p->home);
}

/* ---- Engine events ----------------------------------------------------------------------- */

static int report_stop_reason(struct app *a, const char *reason)
{
	static const struct {
		const char *reason, *text;
	} messages[] = {
		{ "token", "the server rejected the access token, which may have expired; ask "
			   "the operator for a new one and run `quipu login --token TOKEN`" },
		{ "device-removed", "this device was removed from its account" },
		{ "elsewhere", "disconnected: this device has connected from another location" },
		{ "rollback", "cannot use this device: its data was restored from an older copy or "
			      "backup; link a new device instead" },
		{ "ahead", "cannot sync: this device has received messages that the server does "
			   "not have; the server has lost data, or it is a different server" },
	};
	size_t i;

	if (strcmp(reason, "store") == 0)
		return app_report_error(a, reason, "%s", client_error(a->client)->msg);
	for (i = 0; i < sizeof messages / sizeof messages[0]; i++)
		if (strcmp(messages[i].reason, reason) == 0)
			return app_report_error(a, reason, "%s", messages[i].text);
	return app_report_error(a, "stopped", "%s", reason);
}

static void notify_if_caught_up(struct app *a)
{
	if (a->caught_up && !a->stopping && client_state(a->client) == CLIENT_LIVE &&
	    messenger_pending_count(a->messenger) == 0)
		a->caught_up(a);
}

static void on_renew(uv_timer_t *t);

/* The gateway's clock decides whether a token is valid, so a rejected token is renewed even
 * if it has not expired by the local clock. Returns false if renewal cannot help. */
static bool renew_rejected_token(struct app *a, const char *reason)
{
	if (!reason || strcmp(reason, "token") != 0 || a->token_rejected ||
	    app_renew_delay_ms(a) == UINT64_MAX)
		return false;
	a->token_rejected = true;
	uv_timer_start(&a->renew_timer, on_renew, 0, 0);
	return true;
}

static void on_event(void *arg, const struct client_event *ev)
{
	struct app *a = arg;

	if (ev->type == CLIENT_EV_STATE && ev->state == CLIENT_STOPPED && !a->stopping &&
	    !renew_rejected_token(a, ev->reason))
		app_stop(a, report_stop_reason(a, ev->reason ? ev->reason : "?"));
	/* Report each outage only once. */
	if (ev->type == CLIENT_EV_STATE && ev->state == CLIENT_IDLE && !a->stopping &&
	    !a->offline_reported && !a->opt->quiet) {
		const char *error = client_uv_error(a->client_io);

		a->offline_reported = true;
		show_notice(a, "not connected (%s); trying again",
			    *error     ? error :
			    ev->reason ? ev->reason :
					 "?");
	}
	if (ev->type == CLIENT_EV_STATE && ev->state == CLIENT_LIVE) {
		a->offline_reported = a->token_rejected = false;
		a->was_live = true;
		messenger_caught_up(a->messenger);
	}
	/* A server event means that a group or our device list has changed, or that our prekeys
	 * are running low. */
	if (ev->type == CLIENT_EV_RECORD && ev->record->cls == CLASS_EVENT) {
		if (ev->record->group)
			messenger_on_group_notice(a->messenger, ev->record->group, ev->record->body,
						  ev->record->body_len);
		else
			messenger_refresh(a->messenger);
	}
	if (ev->type == CLIENT_EV_RECORD && ev->record->group &&
	    ev->record->form == CLIENT_ENCRYPTED)
		groups_learn_name(a, ev->record);
	if (ev->type == CLIENT_EV_RECORD && ev->record->cls == CLASS_STATE)
		history_transfer_learn_names(a, ev->record);
	if (a->event)
		a->event(a, ev);
	if (ev->type == CLIENT_EV_STATE || ev->type == CLIENT_EV_SETTLED)
		notify_if_caught_up(a);
}

/* ---- Encryption -------------------------------------------------------------------------- */

static void report_pending_approval(struct app *a, const struct groupchange *c)
{
	const struct groupstate *s = messenger_group_state(a->messenger, c->group);

	if (a->opt->quiet || !s || !groupstate_unapproved(s, c->actor))
		return;
	show_notice(a,
		    "%s: %s re-registered, and reading new messages requires an admin's approval; "
		    "`quipu group members` shows whether it is still pending",
		    profile_display_name(&a->profile, c->group),
		    c->actor == a->profile.account ? "you" : "a member");
}

static void on_messenger_event(void *arg, const struct messenger_event *ev)
{
	static const struct {
		const char *name, *text;
	} messages[] = {
		[MESSENGER_EV_DEVICES] = { "devices-changed", "linked devices have changed" },
		[MESSENGER_EV_IDENTITY] = { "identity-changed",
					    "safety number has changed. The account was "
					    "re-registered, or someone is intercepting your "
					    "messages. Verify it with `quipu safety`" },
		[MESSENGER_EV_ALARM] = { "alarm", "security alert: the server returned keys "
						  "that failed verification" },
		[MESSENGER_EV_UNLISTED] = { "not-linked",
					    "this device is not linked to its account, so it "
					    "cannot send or read encrypted messages" },
		[MESSENGER_EV_UNREADABLE] = { "unreadable", "cannot decrypt a message; asked the "
							    "sender to resend it" },
	};
	struct app *a = arg;
	const char *name = profile_display_name(&a->profile, ev->account);

	if (ev->type == MESSENGER_EV_CAUGHT_UP)
		notify_if_caught_up(a);
	if (ev->type == MESSENGER_EV_READY && a->ready && !a->stopping)
		a->ready(a);
	if (ev->type == MESSENGER_EV_LOOKED_UP && a->lookup_done && !a->stopping)
		a->lookup_done(a, ev->account);
	if ((ev->type == MESSENGER_EV_GROUP_DONE || ev->type == MESSENGER_EV_GROUP_REJECTED) &&
	    a->group_change_done && !a->stopping)
		a->group_change_done(a, ev->account, ev->reason);
	if (ev->type == MESSENGER_EV_GROUP_CHANGE && ev->change->action == GROUPCHANGE_REREGISTERED)
		report_pending_approval(a, ev->change);
	if (ev->type == MESSENGER_EV_GROUP_CHANGE && a->group_changed && !a->stopping)
		a->group_changed(a, ev->change);
	/* Routine events are not displayed. */
	if (ev->type >= sizeof messages / sizeof messages[0] || !messages[ev->type].name)
		return;
	if (a->opt->json) {
		char id[17];
		json_t *j;

		snprintf(id, sizeof id, "%016llx", (unsigned long long)ev->account);
		j = json_pack("{s:s,s:s,s:s,s:s}", "event", messages[ev->type].name, "account", id,
			      "name", name, "detail", ev->reason ? ev->reason : "");
		json_dumpf(j, stdout, JSON_COMPACT);
		puts("");
		json_decref(j);
	}
	if (!a->opt->quiet || ev->type == MESSENGER_EV_ALARM || ev->type == MESSENGER_EV_IDENTITY)
		show_notice(a, "%s: %s%s%s%s", name, messages[ev->type].text,
			    ev->reason ? " (" : "", ev->reason ? ev->reason : "",
			    ev->reason ? ")" : "");
}

struct sent_search {
	const uint8_t *mid;
	uint64_t to;
	struct buf *ciphertext;
	uint8_t *cls;
	bool found;
};

static bool match_sent_message(void *arg, const struct store_op *op)
{
	struct sent_search *s = arg;

	if (op->kind != STORE_PUT || !op->put.encrypted || op->put.cls == CLASS_VOID ||
	    op->put.to != s->to || memcmp(op->put.mid, s->mid, 16) != 0)
		return true;
	buf_put(s->ciphertext, op->put.body, op->put.body_len);
	*s->cls = op->put.cls;
	s->found = true;
	return false;
}

/* Finds a sent message in the store, so that it can be resent to a device that failed to
 * decrypt it. */
static bool find_sent(void *arg, const uint8_t mid[16], uint64_t to, struct buf *ciphertext,
		      uint8_t *cls)
{
	struct sent_search s = { mid, to, ciphertext, cls, false };
	struct app *a = arg;
	char *path = app_store_path(&a->profile);

	store_file_scan(path, match_sent_message, &s, NULL);
	free(path);
	return s.found;
}

int app_send_text(struct app *a, uint64_t to, const char *text, size_t n, const uint8_t *mid,
		  uint64_t *seq, struct err *e)
{
	struct client_draft d = {
		.to = to, .cls = CLASS_MESSAGE, .body = text, .body_len = n, .mid = mid
	};
	struct content *c;
	int rv;

	if (a->opt->plain && is_group_id(to))
		return err_set(e, ERR_INVALID,
			       "cannot use --plain: group messages are always encrypted");
	if (a->opt->plain)
		return client_send(a->client, &d, seq, e);
	c = xcalloc(1, sizeof *c);
	c->kind = CONTENT_TEXT;
	c->text = span_of(text, n);
	if (mid)
		memcpy(c->mid, mid, sizeof c->mid);
	c->timer_s = a->opt->ttl_s;
	rv = messenger_send(a->messenger, to, c, a->opt->ttl_s, seq, e);
	free(c);
	return rv;
}

const char *app_explain_problem(const char *problem)
{
	static const struct {
		const char *name, *text;
	} messages[] = {
		{ "no-keys", "no-keys: the account does not exist or has no encryption keys; "
			     "--plain sends without encryption" },
		{ "identity-changed",
		  "identity-changed: the safety number has changed since you verified "
		  "it; verify it again with `quipu safety`" },
		{ "unproven", "unproven: the recipient's device list failed key transparency "
			      "verification; sending is blocked until it passes" },
		{ "no-prekeys", "no-prekeys: one of the recipient's devices has not published its "
				"keys; try again after it has been online" },
		{ "device-mismatch",
		  "device-mismatch: the recipient uses end-to-end encryption, so the "
		  "server accepts only what is encrypted for all of the recipient's "
		  "devices" },
		{ "not-member", "not-member: you are not a member of this group" },
		{ "role", "role: only admins can send messages to this group" },
		{ "unanswered", "unanswered: you cannot send more messages until the recipient "
				"replies or accepts your message request" },
		{ "group-history", "group-history: the server returned a group change that failed "
				   "verification" },
		{ "not-linked", "not-linked: this device is not linked to the account" },
		{ "storage-quota",
		  "storage-quota: this account has used up its storage quota on the "
		  "server; the quota is partly replenished every hour" },
		{ "media-quota",
		  "media-quota: this account has used up its file storage on the server" },
		{ "too-large", "too-large: the file exceeds the server's size limit" },
		{ "no-media", "no-media: this server does not support attachments" },
	};
	size_t i;

	for (i = 0; problem && i < sizeof messages / sizeof messages[0]; i++)
		if (strcmp(messages[i].name, problem) == 0)
			return messages[i].text;
	return problem ? problem : "?";
}

/* ---- Startup and shutdown ---------------------------------------------------------------- */

static bool is_contact(void *arg, uint64_t account)
{
	const struct app *a = arg;

	return profile_has_contact(&a->profile, account);
}

static int open_store(struct app *a, struct err *e)
{
	struct messenger_config cfg = {
		.account = a->profile.account,
		.device = a->profile.device,
		.clock = &clock_real,
		.rand = &rand_real,
		.event = on_messenger_event,
		.find_sent = find_sent,
		.is_contact = is_contact,
		.arg = a,
	};
	char *path = app_store_path(&a->profile);
	int rv = store_file_open(&a->store, path, cfg.account, cfg.device, e);

	free(path);
	/* The store's lock is held, so only one process creates the key. */
	if (!rv && !a->vault)
		rv = keyfile_open(&a->vault, a->profile.home, true, e);
	if (!rv) {
		cfg.vault = a->vault;
		cfg.store = store_file_store(a->store);
		rv = messenger_open(&a->messenger, &cfg, e);
	}
	return rv;
}

static void close_store(struct app *a)
{
	messenger_free(a->messenger);
	store_file_close(a->store, NULL);
	a->messenger = NULL;
	a->store = NULL;
}

void app_purge_expired(struct app *a)
{
	/* Opening and closing the store purges it. If it is locked, the lock holder purges it. */
	open_store(a, NULL);
	close_store(a);
}

int app_ensure_fresh_token(struct app *a, struct err *e)
{
	const struct options *o = a->opt;
	int rv;

	if (!app_token_is_stale(a))
		return 0;
	rv = open_store(a, e);
	if (!rv)
		rv = app_renew_token(a, e);
	close_store(a);
	if (rv != ERR_LOCKED)
		return rv;
	profile_release(&a->profile);
	return profile_load(&a->profile, o->home, e);
}

int app_save_identity(const struct profile *p, const struct device_identity *id,
		      const struct messenger_grant *g, struct err *e)
{
	struct messenger_config cfg = {
		.account = p->account, .device = p->device, .clock = &clock_real, .rand = &rand_real
	};
	struct store_file *store = NULL;
	struct vault *vault = NULL;
	char *path = app_store_path(p);
	int rv = profile_make_home(p->home, e);

	if (!rv)
		rv = store_file_open(&store, path, p->account, p->device, e);
	if (!rv)
		rv = keyfile_open(&vault, p->home, true, e);
	if (!rv) {
		cfg.vault = vault;
		cfg.store = store_file_store(store);
		rv = messenger_import_identity(&cfg, id, g, e);
	}
	store_file_close(store, NULL);
	vault_free(vault);
	free(path);
	return rv;
}

static int open_client(struct app *a)
{
	struct client_config cfg = {
		.account = a->profile.account,
		.device = a->profile.device,
		.token = a->profile.token,
		.agent = "quipu-terminal/1",
		.gateways = a->profile.gateways,
		.n_gateways = a->profile.n_gateways,
		.clock = &clock_real,
		.rand = &rand_real,
		.store = store_file_store(a->store),
		.cipher = messenger_cipher(a->messenger),
		.event = on_event,
		.arg = a,
	};
	struct err e;

	if (client_open(&a->client, &cfg, &e))
		return app_fail(a->opt, "client", "cannot start the client: %s", e.msg);
	messenger_attach(a->messenger, a->client);
	return APP_OK;
}

static void on_key_request_error(void *arg, const char *error)
{
	struct app *a = arg;

	/* on_event() has already reported the outage if we are offline. */
	if (!a->opt->quiet && !a->offline_reported && !a->key_error_reported)
		show_notice(a, "%s; trying again", error);
	a->key_error_reported = true;
}

void app_on_component_closed(void *app)
{
	((struct app *)app)->open_components--;
}

static int open_loop(struct app *a)
{
	struct messenger_uv_config keys = {
		.loop = &a->loop,
		.messenger = a->messenger,
		.gateways = a->profile.gateways,
		.n_gateways = a->profile.n_gateways,
		.ca = a->profile.ca,
		.token = a->profile.token,
		.on_error = on_key_request_error,
		.arg = a,
	};
	struct err e;

	AZ(uv_loop_init(&a->loop));
	if (client_uv_open(&a->client_io, &a->loop, a->client, a->profile.ca, &e) == 0) {
		a->open_components++;
		keys.engine = a->client_io;
		if (messenger_uv_open(&a->messenger_io, &keys, &e) == 0) {
			a->open_components++;
			return APP_OK;
		}
		client_uv_close(a->client_io, app_on_component_closed, a);
		uv_run(&a->loop, UV_RUN_DEFAULT);
	}
	uv_loop_close(&a->loop);
	return app_fail(a->opt, "tls", "%s", e.msg);
}

int app_open(struct app *a, const struct options *o,
	     void (*event)(struct app *a, const struct client_event *ev), void *arg)
{
	struct err e;
	int rv = app_load_profile(a, o);

	if (rv)
		return rv;
	a->event = event;
	a->arg = arg;
	if (open_store(a, &e))
		rv = app_fail(o, "store", "%s", e.msg);
	/* A failed renewal is not fatal, because the gateway may still accept the old token. */
	if (!rv && app_token_is_stale(a) && app_renew_token(a, &e) && !o->quiet)
		fprintf(stderr, "quipu: cannot renew the access token: %s\n", e.msg);
	if (!rv)
		rv = open_client(a);
	if (!rv)
		rv = open_loop(a);
	if (!rv)
		return APP_OK;
	client_free(a->client);
	close_store(a);
	app_release(a);
	return rv;
}

void app_stop(struct app *a, int status)
{
	if (a->stopping)
		return;
	a->stopping = true;
	a->status = status;
	/* The loop may be about to block in this iteration. */
	uv_stop(&a->loop);
}

static void on_deadline(uv_timer_t *t)
{
	app_stop(t->data, APP_TIMEOUT);
}

static void on_disconnect_timeout(uv_timer_t *t)
{
	*(bool *)t->data = true;
}

static void on_signal(uv_signal_t *s, int number)
{
	(void)number;
	app_stop(s->data, APP_OK);
}

/* Purges periodically, so that expired messages do not stay on disk during a long chat. */
static void on_purge_timer(uv_timer_t *t)
{
	store_file_purge_erased(((struct app *)t->data)->store, NULL);
}

static void on_renew(uv_timer_t *t)
{
	struct app *a = t->data;
	struct err e;

	if (app_renew_token(a, &e) == 0) {
		client_set_token(a->client, a->profile.token);
		messenger_uv_set_token(a->messenger_io, a->profile.token);
		if (a->uploader)
			uploader_set_token(a->uploader, a->profile.token);
		app_kick(a);
	} else if (client_state(a->client) == CLIENT_STOPPED && !a->stopping) {
		app_stop(a,
			 app_report_error(a, "token", "cannot renew the access token: %s", e.msg));
	}
	uv_timer_start(t, on_renew, app_renew_delay_ms(a) + 5000, 0);
}

int app_run(struct app *a)
{
	bool timed_out = false;

	/* Time spent loading certificates and history does not count toward --timeout. */
	uv_update_time(&a->loop);
	uv_timer_init(&a->loop, &a->deadline);
	uv_timer_init(&a->loop, &a->disconnect_timer);
	uv_timer_init(&a->loop, &a->renew_timer);
	uv_timer_init(&a->loop, &a->purge_timer);
	a->renew_timer.data = a->purge_timer.data = a;
	uv_timer_start(&a->purge_timer, on_purge_timer, APP_PURGE_INTERVAL_MS,
		       APP_PURGE_INTERVAL_MS);
	if (app_renew_delay_ms(a) != UINT64_MAX)
		uv_timer_start(&a->renew_timer, on_renew, app_renew_delay_ms(a), 0);
	uv_signal_init(&a->loop, &a->sigint);
	uv_signal_init(&a->loop, &a->sigterm);
	a->deadline.data = a->sigint.data = a->sigterm.data = a;
	uv_signal_start(&a->sigint, on_signal, SIGINT);
	uv_signal_start(&a->sigterm, on_signal, SIGTERM);
	if (a->opt->timeout_s >= 0)
		uv_timer_start(&a->deadline, on_deadline, (uint64_t)(a->opt->timeout_s * 1000), 0);
	while (!a->stopping)
		uv_run(&a->loop, UV_RUN_ONCE);
	client_close(a->client);
	app_kick(a);
	a->disconnect_timer.data = &timed_out;
	uv_timer_start(&a->disconnect_timer, on_disconnect_timeout, APP_DISCONNECT_MS, 0);
	while (client_has_connection(a->client) && !timed_out)
		uv_run(&a->loop, UV_RUN_ONCE);
	/* Synchronize the server's snapshot of the account state once a day. After a failure,
	 * the next run tries again. */
	if (a->was_live && a->status != APP_TIMEOUT && account_state_snapshot_due(a->messenger))
		snapshot_sync(a, NULL);
	return a->status;
}

static void close_handle(uv_handle_t *h, void *arg)
{
	(void)arg;
	if (!uv_is_closing(h))
		uv_close(h, NULL);
}

void app_kick(struct app *a)
{
	if (a->client_io)
		client_uv_poll(a->client_io);
}

void app_close(struct app *a)
{
	struct client_uv *io = a->client_io;
	struct err e;

	a->stopping = true;
	a->client_io = NULL; /* closing it also frees it */
	messenger_uv_close(a->messenger_io, app_on_component_closed, a);
	client_uv_close(io, app_on_component_closed, a);
	while (a->open_components)
		uv_run(&a->loop, UV_RUN_ONCE);
	uv_walk(&a->loop, close_handle, NULL);
	uv_run(&a->loop, UV_RUN_DEFAULT);
	AZ(uv_loop_close(&a->loop));
	client_free(a->client);
	messenger_free(a->messenger);
	if (store_file_close(a->store, &e) && a->status == APP_OK)
		a->status = app_fail(a->opt, "store", "%s", e.msg);
	app_release(a);
}
