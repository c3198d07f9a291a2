/* The privacy settings. The server stores them, and enforces all but the read receipts, which the
 * account state decides (settings_cache.h). This device caches them, so that it does not send
 * typing signals that the user has turned off, and can return them after a restore. Their version
 * decides between the copies of several devices. */
#include "client/account/account.h"
#include "client/contacts/settings_cache.h"
#include "client/runtime/if_match.h"
#include "client/sessions/account_state.h"

#include <inttypes.h>
#include <stdio.h>

#define CACHE_LIFETIME_MS 600000
#define FETCH_INTERVAL_US (60ull * 1000000) /* between background requests */
#define SAVE_FAILED "cannot save the settings"

struct settings_op {
	struct runtime_op common;
	struct quipu_settings settings;
	struct quipu_settings *out; /* may be NULL */
	unsigned conflicts;
	bool *changed; /* the member of `settings` that becomes `value`; NULL for a fetch */
	bool value;
	bool background;
	uint64_t replayed; /* the version that it has returned to the server, or 0 */
};

static void release_op(struct runtime_op *op)
{
	if (((struct settings_op *)op)->background)
		op->q->account_module->settings.fetching = false;
	runtime_wake(op->q);
}

static const struct runtime_op_type settings_type = {
	.size = sizeof(struct settings_op),
	.needs = RUNTIME_ACTIVE,
	.release = release_op,
};

static const struct runtime_op_type saving_type = {
	.size = sizeof(struct settings_op),
	.needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
	.release = release_op,
};

static const struct runtime_request get_settings = { .method = "GET", .path = "/v1/settings" };

static void write_cache(struct quipu *q, const struct settings_cache *cache)
{
	struct buf b = BUF_INIT;

	settings_cache_put(&b, cache);
	db_value_put(q->db, DB_VALUE_SETTINGS, 0, b.data, b.len);
	buf_release(&b);
	q->account_module->settings.lost = cache->lost;
	numbers_on_own_change(q);
}

static json_t *encode(const struct quipu_settings *s)
{
	return json_pack("{s:b,s:b,s:b,s:b}", "receipts", s->receipts, "presence", s->presence,
			 "requests", s->requests, "discovery", s->discovery);
}

static int share_receipts(struct quipu *q, bool on, struct err *e)
{
	struct crdt delta;
	uint8_t key[8];
	int rv;

	crdt_init(&delta);
	crdt_write(&delta, CRDT_NO_READ_RECEIPTS, crdt_conversation_key(key, q->account),
		   bytes_of("\1", !on));
	rv = account_state_update(q->sessions, &delta, e);
	crdt_release(&delta);
	return rv;
}

static void finish_op(struct settings_op *op, const struct runtime_response *r)
{
	struct quipu *q = op->common.q;
	struct quipu_settings *s = &op->settings;
	struct err e;

	write_cache(q, &(struct settings_cache){ s->receipts, s->presence, s->requests,
						 s->discovery, if_match_version(r),
						 clock_wall_ms(q->clock), false });
	if (op->changed == &s->receipts && share_receipts(q, s->receipts, &e)) {
		runtime_op_fail_err(&op->common, &e);
		return;
	}
	s->receipts = settings_allow_read_receipts(q);
	if (op->out)
		*op->out = *s;
	runtime_op_succeed(&op->common);
}

static void on_fetched(struct runtime_op *common, const struct runtime_response *r);

static void on_replayed(struct runtime_op *common, const struct runtime_response *r)
{
	if (client_status_is_transient(r->status))
		runtime_op_fail_response(common, r, "cannot return the settings after a restore");
	else
		runtime_op_request(common, &get_settings, on_fetched);
}

static void replay(struct settings_op *op, const struct settings_cache *c)
{
	const struct quipu_settings s = { c->receipts, c->presence, c->requests, c->discovery };
	char path[48];

	op->replayed = c->version;
	snprintf(path, sizeof path, "/v1/settings?replay=%" PRIu64, c->version);
	runtime_op_request(
		&op->common,
		&(struct runtime_request){ .method = "PUT", .path = path, .json = encode(&s) },
		on_replayed);
}

static void on_saved(struct runtime_op *common, const struct runtime_response *r)
{
	struct settings_op *op = (struct settings_op *)common;

	if (r->ok)
		finish_op(op, r);
	else if (r->status == 412 && ++op->conflicts < IF_MATCH_CONFLICTS_MAX)
		runtime_op_request(common, &get_settings, on_fetched);
	else
		runtime_op_fail_response(common, r, SAVE_FAILED);
}

static void save(struct settings_op *op, const struct runtime_response *fetched)
{
	char headers[IF_MATCH_SIZE];
	struct runtime_request request = { .method = "PUT",
					   .path = "/v1/settings",
					   .headers = headers };

	*op->changed = op->value;
	if_match_headers(headers, fetched);
	request.json = encode(&op->settings);
	runtime_op_request(&op->common, &request, on_saved);
}

static bool decode(struct quipu_settings *s, const json_t *json)
{
	int receipts, presence, requests, discovery;

	if (!json ||
	    json_unpack((json_t *)json, "{s:b,s:b,s:b,s:b}", "receipts", &receipts, "presence",
			&presence, "requests", &requests, "discovery", &discovery))
		return false;
	*s = (struct quipu_settings){ receipts, presence, requests, discovery };
	return true;
}

static void on_fetched(struct runtime_op *common, const struct runtime_response *r)
{
	const struct settings_cache cache = settings_cache_read(common->q);
	struct settings_op *op = (struct settings_op *)common;
	const char *failure = op->changed ? SAVE_FAILED : "cannot fetch the settings";
	bool valid = r->ok && decode(&op->settings, r->json);

	common->q->account_module->settings.wanted |= op->background && !valid;
	if (!r->ok)
		runtime_op_fail_response(common, r, failure);
	else if (!valid)
		runtime_op_fail(common, QUIPU_ERR_SERVER, "settings",
				"%s: malformed server response", failure);
	else if (if_match_version(r) < cache.version && op->replayed != cache.version)
		replay(op, &cache);
	else if (op->changed)
		save(op, r);
	else
		finish_op(op, r);
}

static bool start_fetch(struct quipu *q, struct quipu_settings *settings, struct quipu_op *user)
{
	struct settings_op *op = runtime_op_start(q, &settings_type, user);

	if (!op)
		return false;
	op->out = settings;
	op->background = !user;
	runtime_op_request(&op->common, &get_settings, on_fetched);
	return true;
}

int quipu_get_settings(struct quipu *q, struct quipu_settings *settings, struct quipu_op *user)
{
	return start_fetch(q, settings, user) ? QUIPU_OK : user->error.code;
}

static bool *find_member(struct quipu_settings *s, enum quipu_setting setting)
{
	switch (setting) {
	case QUIPU_SETTING_RECEIPTS:
		return &s->receipts;
	case QUIPU_SETTING_PRESENCE:
		return &s->presence;
	case QUIPU_SETTING_REQUESTS:
		return &s->requests;
	case QUIPU_SETTING_DISCOVERY:
		return &s->discovery;
	}
	return NULL;
}

int quipu_set_setting(struct quipu *q, enum quipu_setting setting, bool on, struct quipu_op *user)
{
	struct settings_op *op;

	if (!find_member(&(struct quipu_settings){ 0 }, setting))
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "invalid",
					 "cannot change setting %d: no such setting", (int)setting);
	op = runtime_op_start(q, &saving_type, user);
	if (!op)
		return user->error.code;
	op->changed = find_member(&op->settings, setting);
	op->value = on;
	runtime_op_request(&op->common, &get_settings, on_fetched);
	return QUIPU_OK;
}

bool settings_get_discovery(struct quipu *q, bool *discovery, uint64_t *version)
{
	const struct settings_cache cache = settings_cache_read(q);

	*discovery = cache.discovery;
	*version = cache.version;
	return cache.time_ms;
}

bool account_shares_presence(struct quipu *q)
{
	const struct settings_cache cache = settings_cache_read(q);
	struct account *a = q->account_module;

	/* The difference wraps, and so counts as old, if the clock was set back. */
	if (clock_wall_ms(q->clock) - cache.time_ms > CACHE_LIFETIME_MS && !a->settings.wanted) {
		a->settings.wanted = true;
		runtime_wake(q);
	}
	return cache.presence;
}

void settings_on_restore(struct quipu *q)
{
	struct settings_cache cache = settings_cache_read(q);

	cache.lost = true;
	write_cache(q, &cache);
	q->account_module->settings.retry_us = 0;
}

void settings_on_replay(struct quipu *q, json_t *request)
{
	const struct settings_cache cache = settings_cache_read(q);

	if (cache.version)
		json_object_set_new(request, "discovery", json_boolean(cache.discovery));
}

void settings_poll(struct quipu *q)
{
	struct account *a = q->account_module;

	if (!a->settings.checked) {
		const struct settings_cache cache = settings_cache_read(q);

		/* Fill an empty cache early, so that the first keystroke is not ignored. */
		a->settings.wanted |= !cache.time_ms;
		a->settings.lost = cache.lost;
		a->settings.checked = true;
	}
	if ((a->settings.wanted || a->settings.lost) &&
	    clock_us(q->clock) >= a->settings.retry_us) {
		a->settings.retry_us = clock_us(q->clock) + FETCH_INTERVAL_US;
		a->settings.fetching = start_fetch(q, NULL, NULL);
		a->settings.wanted = false;
	}
}

uint64_t settings_deadline_us(struct quipu *q)
{
	const struct account *a = q->account_module;

	return a->settings.lost || a->settings.wanted ? a->settings.retry_us : UINT64_MAX;
}
