#include "base/alloc.h"
#include "base/assert.h"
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

static void json_error(const struct options *o, const char *name, const char *text)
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
	json_error(o, name, text);
	fprintf(stderr, "quipu: %s\n", text);
	return APP_FAILED;
}

__attribute__((format(printf, 2, 3))) static void tell(struct app *a, const char *fmt, ...)
{
	char text[600];
	va_list ap;

	va_start(ap, fmt);
	vsnprintf(text, sizeof text, fmt, ap);
	va_end(ap);
	if (a->tell)
		a->tell(a, text);
	else
		fprintf(stderr, "quipu: %s\n", text);
}

int app_fault(struct app *a, const char *name, const char *fmt, ...)
{
	char text[600];
	va_list ap;

	va_start(ap, fmt);
	vsnprintf(text, sizeof text, fmt, ap);
	va_end(ap);
	json_error(a->opt, name, text);
	tell(a, "%s", text);
	return APP_FAILED;
}

int app_usage(const char *fmt, ...)
{
	va_list ap;

	fputs("quipu: ", stderr);
	va_start(ap, fmt);
	vfprintf(stderr, fmt, ap);
	va_end(ap);
	fputs(" (quipu --help)\n", stderr);
	return APP_USAGE;
}

int app_profile(struct app *a, const struct options *o)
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

char *app_log_path(const struct profile *p)
{
	return xasprintf("%s/device.log", p->home);
}

/* ---- why it stopped ------------------------------------------------------- */

static int stopped(struct app *a, const char *reason)
{
	static const struct {
		const char *reason, *text;
	} known[] = {
		{ "token", "the gateway does not take the token (too old?); "
			   "`quipuctl token` makes one, `quipu login --token` keeps it" },
		{ "device-removed", "this device was removed from its account" },
		{ "elsewhere", "this device is connected from another place; only one "
			       "can be" },
		{ "rollback", "this device's file is older than what it did before: a "
			      "copy or a backup.  It must not be used; invite a new "
			      "device" },
		{ "ahead", "the server knows less than this device has received; its "
			   "history was lost, or it is another server" },
	};
	size_t i;

	if (strcmp(reason, "store") == 0)
		return app_fault(a, reason, "%s", client_error(a->client)->msg);
	for (i = 0; i < sizeof known / sizeof known[0]; i++)
		if (strcmp(known[i].reason, reason) == 0)
			return app_fault(a, reason, "%s", known[i].text);
	return app_fault(a, "stopped", "%s", reason);
}

static void maybe_caught_up(struct app *a)
{
	if (a->caught_up && !a->leaving && client_state(a->client) == CLIENT_LIVE &&
	    crypt_waiting(a->crypt) == 0)
		a->caught_up(a);
}

static void on_renew(uv_timer_t *t);

/* The gateway's clock decides whether a token is valid, so a rejected token is renewed even
 * if it has not expired by the local clock. Returns false if renewal cannot help. */
static bool renew_rejected_token(struct app *a, const char *reason)
{
	if (!reason || strcmp(reason, "token") != 0 || a->token_rejected ||
	    app_renew_ms(a) == UINT64_MAX)
		return false;
	a->token_rejected = true;
	uv_timer_start(&a->renew, on_renew, 0, 0);
	return true;
}

static void on_event(void *arg, const struct client_event *ev)
{
	struct app *a = arg;

	if (ev->type == CLIENT_EV_STATE && ev->state == CLIENT_STOPPED && !a->leaving &&
	    !renew_rejected_token(a, ev->reason))
		app_leave(a, stopped(a, ev->reason ? ev->reason : "?"));
	/* Once is enough to know why nothing happens. */
	if (ev->type == CLIENT_EV_STATE && ev->state == CLIENT_IDLE && !a->leaving &&
	    !a->told_offline && !a->opt->quiet) {
		const char *why = client_os_error(a->os);

		a->told_offline = true;
		tell(a, "not connected (%s); trying again",
		     *why	? why :
		     ev->reason ? ev->reason :
				  "?");
	}
	if (ev->type == CLIENT_EV_STATE && ev->state == CLIENT_LIVE) {
		a->told_offline = a->token_rejected = false;
		a->was_live = true;
		crypt_caught_up(a->crypt);
	}
	/* Of the server: our devices are others, or our prekeys run low. */
	if (ev->type == CLIENT_EV_RECORD && ev->record->cls == CLASS_EVENT) {
		if (ev->record->group)
			crypt_group_changed(a->crypt, ev->record->group, ev->record->body,
					    ev->record->body_len);
		else
			crypt_refresh(a->crypt);
	}
	if (ev->type == CLIENT_EV_RECORD && ev->record->group && ev->record->form == CLIENT_SEALED)
		group_learn(a, ev->record);
	if (ev->type == CLIENT_EV_RECORD && ev->record->cls == 6)
		old_learn(a, ev->record);
	if (a->event)
		a->event(a, ev);
	if (ev->type == CLIENT_EV_STATE || ev->type == CLIENT_EV_SETTLED)
		maybe_caught_up(a);
}

/* ---- encryption ----------------------------------------------------------- */

static void report_pending_approval(struct app *a, const struct groupchange *c)
{
	const struct groupstate *s = crypt_group(a->crypt, c->group);

	if (a->opt->quiet || !s || !groupstate_unapproved(s, c->actor))
		return;
	tell(a,
	     "%s: %s re-registered, and reading new messages requires an admin's approval; "
	     "`quipu group members` shows whether it is still pending",
	     profile_who(&a->profile, c->group),
	     c->actor == a->profile.account ? "you" : "a member");
}

static void on_crypt(void *arg, const struct crypt_event *ev)
{
	static const struct {
		const char *name, *text;
	} known[] = {
		[CRYPT_EV_DEVICES] = { "devices-changed", "has other devices now" },
		[CRYPT_EV_IDENTITY] = { "identity-changed",
					"has another identity: registered "
					"anew, or somebody is in between.  Compare safety numbers" },
		[CRYPT_EV_ALARM] = { "alarm", "the server showed keys that cannot be right" },
		[CRYPT_EV_UNLISTED] = { "not-linked",
					"this device is not linked to its account: "
					"it can neither read nor write what is encrypted" },
		[CRYPT_EV_UNREADABLE] = { "unreadable", "a message could not be read; it is asked "
							"for again" },
	};
	struct app *a = arg;
	const char *who = profile_who(&a->profile, ev->account);

	if (ev->type == CRYPT_EV_OPENED)
		maybe_caught_up(a);
	if (ev->type == CRYPT_EV_READY && a->ready && !a->leaving)
		a->ready(a);
	if (ev->type == CRYPT_EV_LOOKED_UP && a->looked_up && !a->leaving)
		a->looked_up(a, ev->account);
	if ((ev->type == CRYPT_EV_GROUP || ev->type == CRYPT_EV_GROUP_REFUSED) && a->group_made &&
	    !a->leaving)
		a->group_made(a, ev->account, ev->why);
	if (ev->type == CRYPT_EV_CHANGE && ev->change->action == GROUPCHANGE_REREGISTERED)
		report_pending_approval(a, ev->change);
	if (ev->type == CRYPT_EV_CHANGE && a->group_changed && !a->leaving)
		a->group_changed(a, ev->change);
	/* What goes as it should is not worth a word. */
	if (ev->type >= sizeof known / sizeof known[0] || !known[ev->type].name)
		return;
	if (a->opt->json) {
		char id[17];
		json_t *j;

		snprintf(id, sizeof id, "%016llx", (unsigned long long)ev->account);
		j = json_pack("{s:s,s:s,s:s,s:s}", "event", known[ev->type].name, "account", id,
			      "name", who, "detail", ev->why ? ev->why : "");
		json_dumpf(j, stdout, JSON_COMPACT);
		puts("");
		json_decref(j);
	}
	if (!a->opt->quiet || ev->type == CRYPT_EV_ALARM || ev->type == CRYPT_EV_IDENTITY)
		tell(a, "%s: %s%s%s%s", who, known[ev->type].text, ev->why ? " (" : "",
		     ev->why ? ev->why : "", ev->why ? ")" : "");
}

struct search {
	const uint8_t *mid;
	uint64_t to;
	struct buf *sealed;
	uint8_t *cls;
	bool found;
};

static bool is_it(void *arg, const struct store_op *op)
{
	struct search *s = arg;

	if (op->kind != STORE_PUT || !op->put.sealed || op->put.cls == 0 || op->put.to != s->to ||
	    memcmp(op->put.mid, s->mid, 16) != 0)
		return true;
	buf_put(s->sealed, op->put.body, op->put.body_len);
	*s->cls = op->put.cls;
	s->found = true;
	return false;
}

static bool find_sent(void *arg, const uint8_t mid[16], uint64_t to, struct buf *sealed,
		      uint8_t *cls)
{
	struct search s = { mid, to, sealed, cls, false };
	struct app *a = arg;
	char *path = app_log_path(&a->profile);

	store_file_scan(path, is_it, &s, NULL);
	free(path);
	return s.found;
}

int app_say(struct app *a, uint64_t to, const char *text, size_t n, const uint8_t *mid,
	    uint64_t *seq, struct err *e)
{
	struct client_draft d = {
		.to = to, .cls = CLASS_MESSAGE, .body = text, .body_len = n, .mid = mid
	};
	struct content *c;
	int rv;

	if (a->opt->plain && group_is(to))
		return err_set(e, ERR_INVALID, "groups are always encrypted");
	if (a->opt->plain)
		return client_send(a->client, &d, seq, e);
	c = xcalloc(1, sizeof *c);
	c->kind = CONTENT_TEXT;
	c->text = span_of(text, n);
	if (mid)
		memcpy(c->mid, mid, sizeof c->mid);
	c->timer_s = a->opt->ttl_s;
	rv = crypt_send(a->crypt, to, c, a->opt->ttl_s, seq, e);
	free(c);
	return rv;
}

const char *app_problem(const char *problem)
{
	static const struct {
		const char *name, *text;
	} known[] = {
		{ "no-keys", "no-keys: there is no such account, or it has no keys to encrypt "
			     "for; --plain sends what the server can read" },
		{ "identity-changed", "identity-changed: you had compared safety numbers, and the "
				      "identity is another now; `quipu safety` shows it" },
		{ "unproven", "unproven: the server cannot prove that everybody is shown the same "
			      "devices of that account; nothing is sent there until it does" },
		{ "no-prekeys", "no-prekeys: one of its devices has never published its keys; try "
				"again when it has been there" },
		{ "device-mismatch", "device-mismatch: the account has keys, and the server takes "
				     "only what is encrypted for its devices" },
		{ "not-member", "not-member: you are not in that group" },
		{ "role", "role: only admins write in that group" },
		{ "unanswered", "unanswered: you have written much to somebody who has not "
				"answered yet; write again when they have" },
		{ "group-history", "group-history: the server showed a change of that group that "
				   "no member can have made" },
		{ "not-linked", "not-linked: this device is not on the account's list" },
		{ "storage-quota", "storage-quota: this account has used up its storage quota on "
				   "the server; some of it returns every hour" },
		{ "media-quota", "media-quota: the files of this account have no more room at the "
				 "server" },
		{ "too-large", "too-large: the server takes no file of that size" },
		{ "no-media", "no-media: this server takes no files" },
	};
	size_t i;

	for (i = 0; problem && i < sizeof known / sizeof known[0]; i++)
		if (strcmp(known[i].name, problem) == 0)
			return known[i].text;
	return problem ? problem : "?";
}

/* ---- life ----------------------------------------------------------------- */

static bool knows(void *arg, uint64_t account)
{
	const struct app *a = arg;

	return profile_knows(&a->profile, account);
}

static int open_store(struct app *a, struct err *e)
{
	struct crypt_config x = {
		.account = a->profile.account,
		.device = a->profile.device,
		.clock = &clock_real,
		.rand = &rand_real,
		.event = on_crypt,
		.sent = find_sent,
		.knows = knows,
		.arg = a,
	};
	char *path = app_log_path(&a->profile);
	int rv = store_file_open(&a->store, path, x.account, x.device, e);

	free(path);
	/* Under the lock of the store: one program makes the key. */
	if (!rv && !a->vault)
		rv = keyfile_open(&a->vault, a->profile.home, true, e);
	if (!rv) {
		x.vault = a->vault;
		x.store = store_file_store(a->store);
		rv = crypt_open(&a->crypt, &x, e);
	}
	return rv;
}

static void close_store(struct app *a)
{
	crypt_free(a->crypt);
	store_file_close(a->store, NULL);
	a->crypt = NULL;
	a->store = NULL;
}

void app_forget(struct app *a)
{
	/* Whoever has the lock does it. */
	open_store(a, NULL);
	close_store(a);
}

int app_fresh_token(struct app *a, struct err *e)
{
	const struct options *o = a->opt;
	int rv;

	if (!app_token_is_stale(a))
		return 0;
	rv = open_store(a, e);
	if (!rv)
		rv = app_renew(a, e);
	close_store(a);
	if (rv != ERR_LOCKED)
		return rv;
	profile_release(&a->profile);
	return profile_load(&a->profile, o->home, e);
}

int app_keep_identity(const struct profile *p, const struct identity *id,
		      const struct crypt_grant *g, struct err *e)
{
	struct crypt_config x = {
		.account = p->account, .device = p->device, .clock = &clock_real, .rand = &rand_real
	};
	struct store_file *store = NULL;
	struct vault *vault = NULL;
	char *path = app_log_path(p);
	int rv = profile_make_home(p->home, e);

	if (!rv)
		rv = store_file_open(&store, path, p->account, p->device, e);
	if (!rv)
		rv = keyfile_open(&vault, p->home, true, e);
	if (!rv) {
		x.vault = vault;
		x.store = store_file_store(store);
		rv = crypt_adopt(&x, id, g, e);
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
		.cipher = crypt_cipher(a->crypt),
		.event = on_event,
		.arg = a,
	};
	struct err e;

	if (client_open(&a->client, &cfg, &e))
		return app_fail(a->opt, "client", "%s", e.msg);
	crypt_attach(a->crypt, a->client);
	return APP_OK;
}

static void on_trouble(void *arg, const char *why)
{
	struct app *a = arg;

	/* Offline is told once, by the engine. */
	if (!a->opt->quiet && !a->told_offline && !a->told_trouble)
		tell(a, "%s; trying again", why);
	a->told_trouble = true;
}

void app_closed(void *app)
{
	((struct app *)app)->open--;
}

static int open_loop(struct app *a)
{
	struct crypt_os_config keys = {
		.loop = &a->loop,
		.crypt = a->crypt,
		.gateways = a->profile.gateways,
		.n_gateways = a->profile.n_gateways,
		.ca = a->profile.ca,
		.token = a->profile.token,
		.trouble = on_trouble,
		.arg = a,
	};
	struct err e;

	AZ(uv_loop_init(&a->loop));
	if (client_os_open(&a->os, &a->loop, a->client, a->profile.ca, &e) == 0) {
		a->open++;
		keys.os = a->os;
		if (crypt_os_open(&a->keys, &keys, &e) == 0) {
			a->open++;
			return APP_OK;
		}
		client_os_close(a->os, app_closed, a);
		uv_run(&a->loop, UV_RUN_DEFAULT);
	}
	uv_loop_close(&a->loop);
	return app_fail(a->opt, "tls", "%s", e.msg);
}

int app_open(struct app *a, const struct options *o,
	     void (*event)(struct app *a, const struct client_event *ev), void *arg)
{
	struct err e;
	int rv = app_profile(a, o);

	if (rv)
		return rv;
	a->event = event;
	a->arg = arg;
	if (open_store(a, &e))
		rv = app_fail(o, "store", "%s", e.msg);
	/* An old token is found out by the gateway, with the same words as always. */
	if (!rv && app_token_is_stale(a) && app_renew(a, &e) && !o->quiet)
		fprintf(stderr, "quipu: the token was not renewed: %s\n", e.msg);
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

void app_leave(struct app *a, int status)
{
	if (a->leaving)
		return;
	a->leaving = true;
	a->status = status;
	/* What ends it may be found out when the loop is just about to wait. */
	uv_stop(&a->loop);
}

static void on_deadline(uv_timer_t *t)
{
	app_leave(t->data, APP_TIME);
}

static void on_gave_up(uv_timer_t *t)
{
	*(bool *)t->data = true;
}

static void on_signal(uv_signal_t *s, int number)
{
	(void)number;
	app_leave(s->data, APP_OK);
}

/* What has vanished is not to wait in the file until a long chat ends. */
static void on_clean(uv_timer_t *t)
{
	store_file_clean(((struct app *)t->data)->store, NULL);
}

static void on_renew(uv_timer_t *t)
{
	struct app *a = t->data;
	struct err e;

	if (app_renew(a, &e) == 0) {
		client_set_token(a->client, a->profile.token);
		crypt_os_token(a->keys, a->profile.token);
		if (a->ship)
			ship_token(a->ship, a->profile.token);
		app_kick(a);
	} else if (client_state(a->client) == CLIENT_STOPPED && !a->leaving) {
		app_leave(a, app_fault(a, "token", "cannot renew the access token: %s", e.msg));
	}
	uv_timer_start(t, on_renew, app_renew_ms(a) + 5000, 0);
}

int app_run(struct app *a)
{
	bool gave_up = false;

	/* Reading certificates and the history is no part of --timeout. */
	uv_update_time(&a->loop);
	uv_timer_init(&a->loop, &a->deadline);
	uv_timer_init(&a->loop, &a->leave);
	uv_timer_init(&a->loop, &a->renew);
	uv_timer_init(&a->loop, &a->clean);
	a->renew.data = a->clean.data = a;
	uv_timer_start(&a->clean, on_clean, APP_CLEAN_MS, APP_CLEAN_MS);
	if (app_renew_ms(a) != UINT64_MAX)
		uv_timer_start(&a->renew, on_renew, app_renew_ms(a), 0);
	uv_signal_init(&a->loop, &a->sigint);
	uv_signal_init(&a->loop, &a->sigterm);
	a->deadline.data = a->sigint.data = a->sigterm.data = a;
	uv_signal_start(&a->sigint, on_signal, SIGINT);
	uv_signal_start(&a->sigterm, on_signal, SIGTERM);
	if (a->opt->timeout_s >= 0)
		uv_timer_start(&a->deadline, on_deadline, (uint64_t)(a->opt->timeout_s * 1000), 0);
	while (!a->leaving)
		uv_run(&a->loop, UV_RUN_ONCE);
	client_close(a->client);
	app_kick(a);
	a->leave.data = &gave_up;
	uv_timer_start(&a->leave, on_gave_up, APP_LEAVE_MS, 0);
	while (client_linked(a->client) && !gave_up)
		uv_run(&a->loop, UV_RUN_ONCE);
	/* Once a day; what does not work now is for the next run. */
	if (a->was_live && a->status != APP_TIME && crypt_snapshot_due(a->crypt))
		snapshot_exchange(a, NULL);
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
	if (a->os)
		client_os_kick(a->os);
}

void app_close(struct app *a)
{
	struct client_os *os = a->os;
	struct err e;

	a->leaving = true;
	a->os = NULL; /* it frees itself */
	crypt_os_close(a->keys, app_closed, a);
	client_os_close(os, app_closed, a);
	while (a->open)
		uv_run(&a->loop, UV_RUN_ONCE);
	uv_walk(&a->loop, close_handle, NULL);
	uv_run(&a->loop, UV_RUN_DEFAULT);
	AZ(uv_loop_close(&a->loop));
	client_free(a->client);
	crypt_free(a->crypt);
	if (store_file_close(a->store, &e) && a->status == APP_OK)
		a->status = app_fail(a->opt, "store", "%s", e.msg);
	app_release(a);
}
