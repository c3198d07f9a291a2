/* The privacy settings. The server stores and enforces them. This device caches the presence
 * setting, so that it does not send typing signals that the user has turned off.
 *
 * The cache is the value DB_VALUE_SETTINGS: the setting (u8), then the Unix time in milliseconds
 * (u64) at which the server confirmed it. */
#include "base/bytes.h"
#include "client/account/account.h"
#include "client/runtime/if_match.h"

#define CACHE_SIZE 9
#define CACHE_LIFETIME_MS 600000
#define FETCH_INTERVAL_US (60ull * 1000000) /* between background requests */

struct settings_op {
	struct runtime_op common;
	struct quipu_settings settings;
	struct quipu_settings *out; /* may be NULL */
	unsigned conflicts;
};

static const struct runtime_op_type settings_type = {
	.size = sizeof(struct settings_op),
	.needs = RUNTIME_ACTIVE,
};

static const struct runtime_request get_settings = { .method = "GET", .path = "/v1/settings" };

static bool read_cache(struct quipu *q, bool *presence, uint64_t *time_ms)
{
	struct buf b = BUF_INIT;
	bool found = db_value_get(q->db, DB_VALUE_SETTINGS, 0, &b) == 0 && b.len == CACHE_SIZE;

	*presence = found && b.data[0];
	*time_ms = found ? get_u64(b.data + 1) : 0;
	buf_release(&b);
	return found;
}

static void finish_op(struct settings_op *op)
{
	struct quipu *q = op->common.q;
	uint8_t cache[CACHE_SIZE] = { op->settings.presence };

	put_u64(cache + 1, clock_wall_ms(q->clock));
	db_value_put(q->db, DB_VALUE_SETTINGS, 0, cache, sizeof cache);
	if (op->out)
		*op->out = op->settings;
	runtime_op_succeed(&op->common);
}

static void on_fetched(struct runtime_op *common, const struct runtime_response *r)
{
	struct settings_op *op = (struct settings_op *)common;
	int receipts, presence, requests, discovery;

	if (!r->ok) {
		runtime_op_fail_response(common, r, "cannot fetch the settings");
	} else if (!r->json || json_unpack((json_t *)r->json, "{s:b,s:b,s:b,s:b}", "receipts",
					   &receipts, "presence", &presence, "requests", &requests,
					   "discovery", &discovery)) {
		runtime_op_fail(common, QUIPU_ERR_SERVER, "settings",
				"cannot fetch the settings: malformed server response");
	} else {
		op->settings = (struct quipu_settings){ receipts, presence, requests, discovery };
		finish_op(op);
	}
}

static bool start_fetch(struct quipu *q, struct quipu_settings *settings, struct quipu_op *user)
{
	struct settings_op *op = runtime_op_start(q, &settings_type, user);

	if (!op)
		return false;
	op->out = settings;
	runtime_op_request(&op->common, &get_settings, on_fetched);
	return true;
}

int quipu_get_settings(struct quipu *q, struct quipu_settings *settings, struct quipu_op *user)
{
	return start_fetch(q, settings, user) ? QUIPU_OK : user->error.code;
}

static void on_saved(struct runtime_op *common, const struct runtime_response *r);

static void on_version_fetched(struct runtime_op *common, const struct runtime_response *r)
{
	const struct quipu_settings *s = &((struct settings_op *)common)->settings;
	char headers[IF_MATCH_SIZE];
	struct runtime_request request = { .method = "PUT",
					   .path = "/v1/settings",
					   .headers = headers };

	if (!r->ok) {
		runtime_op_fail_response(common, r, "cannot save the settings");
		return;
	}
	if_match_headers(headers, r);
	request.json = json_pack("{s:b,s:b,s:b,s:b}", "receipts", s->receipts, "presence",
				 s->presence, "requests", s->requests, "discovery", s->discovery);
	runtime_op_request(common, &request, on_saved);
}

static void on_saved(struct runtime_op *common, const struct runtime_response *r)
{
	struct settings_op *op = (struct settings_op *)common;

	if (r->ok)
		finish_op(op);
	else if (r->status == 412 && ++op->conflicts < IF_MATCH_CONFLICTS_MAX)
		runtime_op_request(common, &get_settings, on_version_fetched);
	else
		runtime_op_fail_response(common, r, "cannot save the settings");
}

int quipu_set_settings(struct quipu *q, const struct quipu_settings *s, struct quipu_op *user)
{
	struct settings_op *op = runtime_op_start(q, &settings_type, user);

	if (!op)
		return user->error.code;
	op->settings = *s;
	runtime_op_request(&op->common, &get_settings, on_version_fetched);
	return QUIPU_OK;
}

bool account_shares_presence(struct quipu *q)
{
	struct account *a = q->account_module;
	uint64_t time_ms;
	bool presence;

	read_cache(q, &presence, &time_ms);
	/* The difference wraps, and so counts as old, if the clock was set back. */
	if (clock_wall_ms(q->clock) - time_ms > CACHE_LIFETIME_MS && !a->settings.wanted) {
		a->settings.wanted = true;
		runtime_wake(q);
	}
	return presence;
}

void settings_poll(struct quipu *q)
{
	struct account *a = q->account_module;
	uint64_t time_ms;
	bool presence;

	/* Fill an empty cache early, so that the first keystroke is not ignored. */
	if (!a->settings.checked && !read_cache(q, &presence, &time_ms))
		a->settings.wanted = true;
	a->settings.checked = true;
	if (a->settings.wanted && clock_us(q->clock) >= a->settings.retry_us) {
		a->settings.retry_us = clock_us(q->clock) + FETCH_INTERVAL_US;
		start_fetch(q, NULL, NULL);
	}
	a->settings.wanted = false;
}
