/* The stored account of a device, its access token, and the causes for which it stops.
 *
 * The credentials are stored twice, because they cannot be replaced if their row is damaged. */
#include "base/minmax.h"
#include "client/runtime/credentials_impl.h"

#include <stdio.h>
#include <string.h>

#define TABLE "client/runtime/credentials.tbl"
#include "base/codec/schema_define.inc"

#define COPIES 2
#define RENEW_MARGIN_S 90 /* renew this long before the token expires */

/* ---- Stopping ----------------------------------------------------------------------------- */

static bool is_permanent(const char *name)
{
	return strcmp(name, "rollback") == 0 || strcmp(name, "keys-displaced") == 0;
}

/* These causes last until quipu_connect() retries, even across restarts. They are not permanent,
 * because a server that has lost its data reports them for every device until it is restored. */
bool stop_is_removal(const char *name)
{
	return strcmp(name, "device-removed") == 0 || strcmp(name, "device-unknown") == 0;
}

static void enter_stopped(struct quipu *q, const char *name)
{
	runtime_fail(&q->runtime->auth->stop, QUIPU_ERR_STOPPED, name, "%s", quipu_explain(name));
	ops_fail(q, RUNTIME_ACTIVE | RUNTIME_CONNECT, &q->runtime->auth->stop);
	runtime_wake(q);
}

void credentials_stop(struct quipu *q, const char *name)
{
	if (is_permanent(q->runtime->auth->stop.name))
		return;
	/* Keep the more precise cause when a retry fails because the access token has expired. */
	if (stop_is_removal(name) &&
	    strcmp(q->runtime->auth->credentials.stop, "device-removed") == 0)
		name = "device-removed";
	credentials_set_stop(q, name);
	enter_stopped(q, name);
}

const struct quipu_error *stop_cause(const struct quipu *q)
{
	return q->runtime->auth->stop.code ? &q->runtime->auth->stop : NULL;
}

int runtime_check_needs(struct quipu *q, unsigned needs, struct quipu_error *error)
{
	const struct authentication *auth = q->runtime->auth;

	if (needs & (RUNTIME_ACCOUNT | RUNTIME_ACTIVE | RUNTIME_CONNECT) && !q->account)
		return runtime_fail(error, QUIPU_ERR_NO_ACCOUNT, "no-account",
				    "this device is neither registered nor linked to an account");
	if (needs & (RUNTIME_ACTIVE | RUNTIME_CONNECT) && auth->stop.code) {
		if (error)
			*error = auth->stop;
		return auth->stop.code;
	}
	return QUIPU_OK;
}

void credentials_retry(struct quipu *q)
{
	struct authentication *auth = q->runtime->auth;

	if (!is_permanent(auth->stop.name))
		memset(&auth->stop, 0, sizeof auth->stop);
	auth->renew_retry_us = 0;
	auth->replay_refused = false;
}

static void adopt_stored_stop(struct quipu *q)
{
	struct authentication *auth = q->runtime->auth;

	if (!auth->stop.code &&
	    (is_permanent(auth->credentials.stop) ||
	     (!q->runtime->want_connection && stop_is_removal(auth->credentials.stop))))
		enter_stopped(q, auth->credentials.stop);
}

/* ---- Storage ----------------------------------------------------------------------------- */

void credentials_store(struct quipu *q)
{
	const struct credentials *k = &q->runtime->auth->credentials;
	struct buf b = BUF_INIT;
	unsigned i;

	buf_reserve(&b, 2 * sizeof *k); /* growing would leave a copy of the secrets behind */
	credentials_put(&b, k);
	for (i = 0; i < COPIES; i++)
		db_value_put(q->db, DB_VALUE_CREDENTIALS, i, b.data, b.len);
	prim_wipe_buf(&b);
	q->runtime->sync_due = true;
}

static bool read_copy(struct quipu *q, unsigned copy, struct credentials *k)
{
	struct buf b = BUF_INIT;
	bool valid = !db_value_get(q->db, DB_VALUE_CREDENTIALS, copy, &b) &&
		     credentials_get(k, b.data, b.len);

	prim_wipe_buf(&b);
	return valid;
}

void credentials_on_new_token(struct quipu *q)
{
	struct authentication *auth = q->runtime->auth;
	const struct credentials *k = &auth->credentials;
	uint64_t useful_ms = (k->lifetime_s - min_u64(RENEW_MARGIN_S, k->lifetime_s / 2)) * 1000;
	/* If the clock has gone back, this wraps around, and the token counts as old. */
	uint64_t age_ms = clock_wall_ms(q->clock) - k->issued_ms;

	q->account = k->account;
	q->device = k->device;
	auth->token_rejected = k->renewable && !*k->token;
	auth->renewal_wanted = false;
	auth->renew_us = runtime_now(q) + (useful_ms - min_u64(age_ms, useful_ms)) * US_PER_MS;
	if (!is_permanent(k->stop))
		memset(&auth->stop, 0, sizeof auth->stop);
	if (q->engine && *k->token)
		delivery_set_token(q->engine, k->token);
}

void credentials_load(struct quipu *q)
{
	struct credentials loaded, *k = &q->runtime->auth->credentials;
	unsigned i = 0;
	bool changed;

	while (i < COPIES && !read_copy(q, i, &loaded))
		i++;
	if (i == COPIES)
		memset(&loaded, 0, sizeof loaded);
	if (i < COPIES || !db_error(q->db)) {
		changed = loaded.account != k->account || loaded.device != k->device ||
			  strcmp(loaded.token, k->token) != 0;
		*k = loaded;
		if (changed)
			credentials_on_new_token(q);
		adopt_stored_stop(q);
	}
	prim_wipe(&loaded, sizeof loaded);
}

void credentials_open(struct quipu *q)
{
	q->runtime->auth = runtime_alloc(q, sizeof *q->runtime->auth);
	credentials_load(q);
}

void credentials_begin_update(struct quipu *q)
{
	db_write(q->db);
	credentials_load(q);
}

void credentials_set_stop(struct quipu *q, const char *name)
{
	struct credentials *k = &q->runtime->auth->credentials;

	if (strcmp(k->stop, name) == 0)
		return;
	credentials_begin_update(q);
	if (is_permanent(k->stop))
		return;
	snprintf(k->stop, sizeof k->stop, "%s", name);
	credentials_store(q);
}

const struct quipu_account *quipu_account(struct quipu *q)
{
	struct authentication *auth = q->runtime->auth;

	auth->account = (struct quipu_account){
		.id = q->account,
		.device = q->device,
		.name = auth->credentials.name,
		.gateway = q->runtime->n_gateways ? q->runtime->gateways[0] : "",
		.gateways = q->runtime->gateways,
		.n_gateways = q->runtime->n_gateways,
		.ca_file = q->runtime->ca_file ? q->runtime->ca_file : "",
		.operator_token = !auth->credentials.renewable
	};
	return &auth->account;
}

/* ---- The registration -------------------------------------------------------------------- */

void runtime_keep_seal(struct quipu *q, const json_t *response)
{
	const char *seal = json_string_value(json_object_get(response, "seal"));
	struct credentials *k = &q->runtime->auth->credentials;

	if (!seal)
		return;
	credentials_begin_update(q);
	snprintf(k->seal, sizeof k->seal, "%s", seal);
	credentials_store(q);
}

bool runtime_replay_is_due(const struct quipu *q)
{
	return q->runtime->auth->credentials.replay_due;
}

bool runtime_is_replaying(const struct quipu *q)
{
	return runtime_replay_is_due(q) && !q->runtime->auth->renew_error.code;
}

/* An operator's token serves as its own seal. */
bool credentials_replay(struct quipu *q)
{
	struct credentials *k = &q->runtime->auth->credentials;

	if ((k->renewable && !*k->seal) || q->runtime->auth->replay_refused)
		return false;
	if (!k->replay_due) {
		credentials_begin_update(q);
		k->replay_due = true;
		credentials_store(q);
		runtime_wake(q);
	}
	return true;
}

/* After a restore, another device may have taken this one's number. Only the seal shows which of
 * them is the later one. */
void credentials_contest_removal(struct quipu *q)
{
	if (stop_is_removal(q->runtime->auth->credentials.stop))
		credentials_replay(q);
}

/* ---- Access token ------------------------------------------------------------------------ */

const char *runtime_token(struct quipu *q)
{
	return q->runtime->auth->credentials.token;
}

void runtime_token_rejected(struct quipu *q, const char *token)
{
	if (strcmp(token, runtime_token(q)) != 0)
		return;
	if (q->runtime->auth->credentials.renewable)
		q->runtime->auth->token_rejected = q->runtime->auth->renewal_wanted = true;
	else
		credentials_stop(q, "token");
	runtime_wake(q);
}

bool runtime_stop_if_removed(struct quipu *q, unsigned status, const char *problem)
{
	if (status == 403 && strcmp(problem, "device-removed") == 0)
		credentials_stop(q, "device-removed");
	/* A device that was linked waits until the one that linked it has added it again. */
	else if (strcmp(problem, "device-lost") == 0 && !credentials_replay(q) && q->sessions &&
		 sessions_is_primary(q->sessions) && !sessions_is_later_primary(q->sessions))
		credentials_stop(q, "device-unknown");
	else
		return false;
	return true;
}

const struct quipu_error *credentials_token_error(const struct quipu *q)
{
	return q->runtime->auth->token_rejected ? &q->runtime->auth->renew_error : NULL;
}

void credentials_token_accepted(struct quipu *q)
{
	if (runtime_replay_is_due(q))
		return;
	q->runtime->auth->replay_refused = false;
	q->runtime->auth->renewals = 0;
	q->runtime->auth->renew_retry_us = 0;
}

uint64_t credentials_deadline_us(struct quipu *q)
{
	const struct authentication *auth = q->runtime->auth;
	bool replay = auth->credentials.replay_due;

	if ((!auth->credentials.renewable && !replay) || auth->stop.code || auth->renewal)
		return UINT64_MAX;
	if (!auth->renewal_wanted && !(q->runtime->want_connection && q->runtime->locked) &&
	    !ops_count(q).need_token)
		return UINT64_MAX;
	return max_u64(auth->token_rejected || replay ? 0 : auth->renew_us,
		       max_u64(auth->renew_retry_us, q->runtime->lock_retry_us));
}

bool credentials_renewing(struct quipu *q)
{
	const struct authentication *auth = q->runtime->auth;

	/* After a failed attempt, requests try the old token or fail, rather than wait. */
	return auth->renewal || credentials_deadline_us(q) <= runtime_now(q) ||
	       (auth->token_rejected && !auth->renew_error.code);
}

bool credentials_is_valid_token(const char *token)
{
	size_t n = 0;

	while (token && token[n] > ' ' && token[n] < 0x7f)
		n++;
	return n && n <= DELIVERY_TOKEN_MAX && !token[n];
}
