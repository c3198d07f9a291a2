/* The stored account of a device, and the renewal of its access token.
 *
 * The server decides whether a token is valid. A rejected token is renewed whatever the local
 * clock shows, which serves only to renew it before that happens.
 *
 * A refresh secret can be used once, and the server treats any other reuse as theft. Its successor
 * is therefore stored before the request is sent, the request is repeated unchanged until it has
 * been answered, and only the holder of the device sends it.
 *
 * The credentials are stored twice, because they cannot be replaced if their row is damaged. The
 * value is: account u64, device u32, flags u8 (1 renewable, 2 has_next), refresh (32), next (32),
 * issued_ms u64, lifetime_s u32, and then name, token and stop, each after its length. */
#include "base/backoff.h"
#include "base/codec/base64.h"
#include "base/minmax.h"
#include "client/content/text.h"
#include "client/runtime/runtime_impl.h"
#include "client/sessions/manager_impl.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define COPIES 2
#define DEFAULT_LIFETIME_S 600
#define RENEW_MARGIN_S 90 /* renew this long before the token expires */
#define RENEW_RETRY_MIN_MS 250
#define RENEW_RETRY_MAX_MS 30000

/* The key store tables that stay valid when a stopped device registers or links again. */
#define KEPT_TABLES                                                                          \
	(1ull << KEYSTORE_CONTACT | 1ull << KEYSTORE_GROUP | 1ull << KEYSTORE_GROUP_EPOCHS | \
	 1ull << KEYSTORE_KEY_LOG | 1ull << KEYSTORE_UPLOAD | 1ull << KEYSTORE_INVITATION |  \
	 1ull << KEYSTORE_ACCOUNT_STATE | 1ull << KEYSTORE_GOSSIP)

/* ---- Storage ----------------------------------------------------------------------------- */

static void store(struct quipu *q)
{
	const struct credentials *k = &q->runtime->credentials;
	struct buf b = BUF_INIT;
	unsigned i;

	buf_reserve(&b, sizeof *k + 16);
	buf_u64(&b, k->account);
	buf_u32(&b, k->device);
	buf_u8(&b, (uint8_t)(k->renewable | k->has_next << 1));
	buf_put(&b, k->refresh, sizeof k->refresh);
	buf_put(&b, k->next, sizeof k->next);
	buf_u64(&b, k->issued_ms);
	buf_u32(&b, k->lifetime_s);
	buf_lv(&b, k->name, strlen(k->name));
	buf_lv(&b, k->token, strlen(k->token));
	buf_lv(&b, k->stop, strlen(k->stop));
	for (i = 0; i < COPIES; i++)
		db_value_put(q->db, DB_VALUE_CREDENTIALS, i, b.data, b.len);
	prim_wipe_buf(&b);
	q->runtime->sync_due = true;
}

static void read_bytes(struct cursor *c, void *out, size_t n)
{
	const uint8_t *p = cursor_bytes(c, n);

	if (!c->bad)
		memcpy(out, p, n);
}

static void read_string(struct cursor *c, char *out, size_t size)
{
	read_bytes(c, out, (size_t)cursor_varint_max(c, size - 1));
}

static bool read_copy(struct quipu *q, unsigned copy, struct credentials *k)
{
	struct buf b = BUF_INIT;
	struct cursor c;
	uint8_t flags;

	memset(k, 0, sizeof *k);
	if (db_value_get(q->db, DB_VALUE_CREDENTIALS, copy, &b))
		buf_clear(&b);
	c = cursor_of(b.data, b.len);
	k->account = cursor_u64(&c);
	k->device = cursor_u32(&c);
	flags = cursor_u8(&c);
	k->renewable = flags & 1;
	k->has_next = flags & 2;
	read_bytes(&c, k->refresh, sizeof k->refresh);
	read_bytes(&c, k->next, sizeof k->next);
	k->issued_ms = cursor_u64(&c);
	k->lifetime_s = cursor_u32(&c);
	read_string(&c, k->name, sizeof k->name);
	read_string(&c, k->token, sizeof k->token);
	read_string(&c, k->stop, sizeof k->stop);
	prim_wipe_buf(&b);
	return !c.bad;
}

/* Brings the rest of the runtime up to date after the token or the device has changed. */
static void on_new_token(struct quipu *q)
{
	struct runtime *c = q->runtime;
	const struct credentials *k = &c->credentials;
	uint64_t useful_ms = (k->lifetime_s - min_u64(RENEW_MARGIN_S, k->lifetime_s / 2)) * 1000;
	/* If the clock has gone back, this wraps around, and the token counts as old. */
	uint64_t age_ms = clock_wall_ms(q->clock) - k->issued_ms;

	q->account = k->account;
	q->device = k->device;
	c->token_rejected = k->renewable && !*k->token;
	c->renewal_wanted = false;
	c->renew_us = runtime_now(q) + (useful_ms - min_u64(age_ms, useful_ms)) * US_PER_MS;
	if (!connection_stop_is_permanent(k->stop))
		memset(&c->stop, 0, sizeof c->stop);
	if (q->engine && *k->token)
		delivery_set_token(q->engine, k->token);
}

void credentials_load(struct quipu *q)
{
	struct credentials loaded, *k = &q->runtime->credentials;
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
			on_new_token(q);
		connection_on_credentials_loaded(q);
	}
	prim_wipe(&loaded, sizeof loaded);
}

/* Call it before changing the credentials, which another process may have changed too. */
static void begin_update(struct quipu *q)
{
	db_write(q->db);
	credentials_load(q);
}

void credentials_set_stop(struct quipu *q, const char *name)
{
	struct credentials *k = &q->runtime->credentials;

	if (strcmp(k->stop, name) == 0)
		return;
	begin_update(q);
	if (connection_stop_is_permanent(k->stop))
		return;
	snprintf(k->stop, sizeof k->stop, "%s", name);
	store(q);
}

const struct quipu_account *quipu_account(struct quipu *q)
{
	struct runtime *c = q->runtime;

	c->account = (struct quipu_account){ .id = q->account,
					     .device = q->device,
					     .name = c->credentials.name,
					     .gateway = c->n_gateways ? c->gateways[0] : "",
					     .gateways = c->gateways,
					     .n_gateways = c->n_gateways,
					     .ca_file = c->ca_file ? c->ca_file : "",
					     .operator_token = !c->credentials.renewable };
	return &c->account;
}

/* ---- Renewal ----------------------------------------------------------------------------- */

const char *runtime_token(struct quipu *q)
{
	return q->runtime->credentials.token;
}

void runtime_token_rejected(struct quipu *q, const char *token)
{
	if (strcmp(token, runtime_token(q)) != 0)
		return;
	if (q->runtime->credentials.renewable)
		q->runtime->token_rejected = q->runtime->renewal_wanted = true;
	else
		connection_stop(q, "token");
	runtime_wake(q);
}

bool runtime_stop_if_removed(struct quipu *q, unsigned status, const char *problem)
{
	if (status != 403 || strcmp(problem, "device-removed") != 0)
		return false;
	connection_stop(q, "device-removed");
	return true;
}

void credentials_token_accepted(struct quipu *q)
{
	q->runtime->renewals = 0;
	q->runtime->renew_retry_us = 0;
}

uint64_t credentials_deadline_us(struct quipu *q)
{
	const struct runtime *c = q->runtime;

	if (!c->credentials.renewable || c->stop.code || c->renewal)
		return UINT64_MAX;
	if (!c->renewal_wanted && !(c->want_connection && c->locked) && !ops_count(q).need_token)
		return UINT64_MAX;
	return max_u64(c->token_rejected ? 0 : c->renew_us,
		       max_u64(c->renew_retry_us, c->lock_retry_us));
}

bool credentials_renewing(struct quipu *q)
{
	const struct runtime *c = q->runtime;

	/* After a failed attempt, requests try the old token or fail, rather than wait. */
	return c->renewal || credentials_deadline_us(q) <= runtime_now(q) ||
	       (c->token_rejected && !c->renew_error.code);
}

static void accept_renewal(struct quipu *q, const char *token, json_int_t lifetime_s)
{
	struct credentials *k = &q->runtime->credentials;

	begin_update(q);
	snprintf(k->token, sizeof k->token, "%s", token);
	memcpy(k->refresh, k->next, sizeof k->refresh);
	k->has_next = false;
	k->issued_ms = clock_wall_ms(q->clock);
	k->lifetime_s = lifetime_s >= 2 && lifetime_s <= 86400 ? (uint32_t)lifetime_s :
								 DEFAULT_LIFETIME_S;
	store(q);
	on_new_token(q);
}

static bool is_valid_token(const char *token)
{
	size_t n = 0;

	while (token && token[n] > ' ' && token[n] < 0x7f)
		n++;
	return n && n <= DELIVERY_TOKEN_MAX && !token[n];
}

static void on_renewal_response(struct runtime_op *op, const struct runtime_response *r)
{
	const char *token = json_string_value(json_object_get(r->json, "token"));
	struct quipu *q = op->q;

	if (r->ok && is_valid_token(token)) {
		accept_renewal(q, token,
			       json_integer_value(json_object_get(r->json, "expires_in")));
		runtime_op_succeed(op);
	} else if (r->ok) {
		runtime_op_fail(
			op, QUIPU_ERR_SERVER, "token",
			"cannot renew the access token: the new token is missing, malformed or "
			"longer than %d bytes",
			DELIVERY_TOKEN_MAX);
	} else if (r->status == 403 && strcmp(r->problem, "device-removed") == 0) {
		connection_stop(q, "device-removed");
	} else if (r->status == 401 && strcmp(r->problem, "token-invalid") == 0) {
		/* The server deletes a removed device's refresh secret. The gateway of another
		 * cluster gives the same response. */
		connection_stop(q, "device-unknown");
	} else {
		runtime_op_fail_response(op, r, "cannot renew the access token");
	}
}

static void end_renewal(struct quipu *q, const struct quipu_error *error)
{
	struct runtime *c = q->runtime;
	/* Back off even after a success, in case the server keeps rejecting its new tokens. */
	uint64_t delay_ms = backoff_delay(RENEW_RETRY_MIN_MS, RENEW_RETRY_MAX_MS, c->renewals++);

	c->renewal = NULL;
	c->renewal_wanted = false;
	c->renew_error = *error;
	c->renew_retry_us = runtime_now(q) + backoff_jitter_down(delay_ms, q->rand) * US_PER_MS;
	if (error->code && c->token_rejected) {
		c->offline = *error;
		c->report_outage = true;
	}
	runtime_wake(q);
}

static void release_renewal(struct runtime_op *op)
{
	end_renewal(op->q, &op->error);
}

static void request_renewal(struct runtime_op *op)
{
	struct quipu *q = op->q;
	struct credentials *k = &q->runtime->credentials;
	uint8_t hash[SHA256_LEN], signature[SIGN_LEN];

	if (!k->has_next) {
		begin_update(q);
		rand_fill(q->rand, k->next, sizeof k->next);
		k->has_next = true;
		store(q);
	}
	sha256(k->next, sizeof k->next, hash);
	sessions_sign_refresh(q->sessions, k->refresh, hash, signature);
	runtime_op_request(
		op,
		&(struct runtime_request){
			.method = "POST",
			.repeatable = true,
			.path = "/v1/tokens/refresh",
			.anonymous = true,
			.json = json_pack("{s:o,s:I,s:o,s:o,s:o}", "account", json_id(k->account),
					  "device", (json_int_t)k->device, "present",
					  json_bytes(k->refresh, sizeof k->refresh), "next",
					  json_bytes(hash, sizeof hash), "signature",
					  json_bytes(signature, sizeof signature)) },
		on_renewal_response);
}

void credentials_poll(struct quipu *q)
{
	static const struct runtime_op_type type = { .size = sizeof(struct runtime_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
						     .release = release_renewal };
	struct quipu_error error;

	if (credentials_deadline_us(q) > runtime_now(q))
		return;
	if (holder_acquire(q, &error)) {
		end_renewal(q, &error);
		return;
	}
	/* The previous holder may have renewed the token meanwhile. */
	if (credentials_deadline_us(q) > runtime_now(q))
		return;
	q->runtime->renewal = runtime_op_start(q, &type, NULL);
	if (q->runtime->renewal)
		request_renewal(q->runtime->renewal);
}

struct token_op {
	struct runtime_op op;
	char **token;
};

static void on_token_checked(struct runtime_op *op, const struct runtime_response *r)
{
	if (!r->ok) {
		runtime_op_fail_response(op, r, "cannot obtain an access token");
		return;
	}
	*((struct token_op *)op)->token = result_string(runtime_token(op->q));
	runtime_op_succeed(op);
}

int quipu_access_token(struct quipu *q, char **token, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct token_op),
						     .needs = RUNTIME_ACTIVE };
	struct token_op *t = runtime_op_start(q, &type, user);

	if (!t)
		return user->error.code;
	t->token = token;
	/* Any authenticated request shows whether the token is valid, and renews it if not. */
	runtime_op_request(&t->op,
			   &(struct runtime_request){ .method = "GET", .path = "/v1/settings" },
			   on_token_checked);
	return QUIPU_OK;
}

/* ---- Setting up a device ----------------------------------------------------------------- */

int runtime_check_replaceable(struct quipu *q, struct quipu_error *error)
{
	if (!q->account || *q->runtime->credentials.stop)
		return QUIPU_OK;
	return runtime_fail(error, QUIPU_ERR_EXISTS, "exists",
			    "this device already belongs to account %016" PRIx64, q->account);
}

static int set_name(struct credentials *k, const char *name, struct quipu_error *error)
{
	struct buf b = BUF_INIT;
	struct err e;
	int rv = text_normalize_name(&b, span_text(name), QUIPU_NAME_MAX, &e);

	if (!rv)
		memcpy(k->name, b.data, b.len + 1);
	buf_release(&b);
	return rv ? runtime_fail_err(error, &e) : QUIPU_OK;
}

static int save_account(struct quipu *q, struct quipu_error *error)
{
	const char *token = q->runtime->credentials.renewable ? NULL : runtime_token(q);
	struct err e;

	if (q->host->ops->save_account &&
	    q->host->ops->save_account(q->host, quipu_account(q), token, &e))
		return runtime_fail_err(error, &e);
	return QUIPU_OK;
}

/* Replaces the credentials with those of `d`, and discards what belonged to an earlier device. */
static int replace_device(struct quipu *q, const struct runtime_new_device *d,
			  struct quipu_error *error)
{
	struct credentials k = { .account = d->account,
				 .device = d->device,
				 .renewable = d->refresh,
				 .issued_ms = clock_wall_ms(q->clock),
				 .lifetime_s = DEFAULT_LIFETIME_S };
	struct runtime *c = q->runtime;

	if (!d->account || is_group_id(d->account) || !d->device ||
	    (d->token && !is_valid_token(d->token)))
		return runtime_fail(
			error, QUIPU_ERR_SERVER, "protocol",
			"cannot set up the device: its account, number or token is invalid");
	if (q->account && q->account != d->account)
		return runtime_fail(error, QUIPU_ERR_EXISTS, "exists",
				    "cannot set up the device for account %016" PRIx64
				    ": its directory holds the history of account %016" PRIx64,
				    d->account, q->account);
	if (set_name(&k, d->name ? d->name : c->credentials.name, error))
		return QUIPU_ERR_INVALID;
	if (q->account) {
		holder_stop_engine(q);
		timeline_on_new_device(q);
		db_store_reset(q->db, KEPT_TABLES);
		groups_on_gap(q);
	}
	if (d->grant)
		history_transfer_expect(q);
	snprintf(k.token, sizeof k.token, "%s", d->token ? d->token : "");
	if (d->refresh)
		memcpy(k.refresh, d->refresh, sizeof k.refresh);
	c->credentials = k;
	prim_wipe(&k, sizeof k);
	store(q);
	on_new_token(q);
	credentials_token_accepted(q);
	return QUIPU_OK;
}

int runtime_install_device(struct quipu *q, const struct runtime_new_device *d,
			   struct quipu_error *error)
{
	struct sessions_config config;
	struct err e;
	int rv = runtime_commit(q, false, error);

	if (!rv)
		rv = replace_device(q, d, error);
	if (rv)
		return rv;
	config = holder_sessions_config(q);
	/* This ends with the commit that makes the new device durable. */
	if (sessions_import_identity(&config, d->identity, d->grant, &e)) {
		if (db_error(q->db))
			return runtime_commit(q, false, error);
		db_rollback(q->db);
		runtime_invalidate(q);
		return runtime_fail_err(error, &e);
	}
	rv = save_account(q, error);
	return rv ? rv : holder_start_engine(q, error);
}

/* Reads the account and device from a JWT (RFC 7519) without verifying it. */
static bool parse_claims(const char *token, struct runtime_new_device *d)
{
	const char *start = strchr(token, '.'), *end = start ? strchr(start + 1, '.') : NULL;
	struct buf b = BUF_INIT;
	json_t *claims = NULL;
	json_int_t device;
	bool ok;

	if (end && base64url_get(&b, start + 1, (size_t)(end - start - 1)) && b.len)
		claims = json_loadb((const char *)b.data, b.len, JSON_REJECT_DUPLICATES, NULL);
	device = json_integer_value(json_object_get(claims, "did"));
	ok = runtime_parse_id(json_string_value(json_object_get(claims, "sub")), &d->account) &&
	     device > 0 && device <= UINT32_MAX && is_valid_token(token);
	d->device = (uint32_t)device;
	json_decref(claims);
	buf_release(&b);
	return ok;
}

int credentials_adopt_token(struct quipu *q, const char *token, const char *name,
			    struct quipu_error *error)
{
	struct runtime_new_device d = { .token = token, .name = name };
	struct credentials *k = &q->runtime->credentials;
	int rv;

	if (strcmp(token, k->token) == 0)
		return QUIPU_OK;
	if (!parse_claims(token, &d))
		return runtime_fail(error, QUIPU_ERR_INVALID, "token",
				    "cannot log in: not a valid Quipu access token");
	/* Replacing a stopped device discards keys, which only the holder may do. */
	if (d.account == k->account && d.device != k->device && *k->stop) {
		rv = holder_acquire(q, error);
		return rv && rv != QUIPU_ERR_STOPPED ? rv : replace_device(q, &d, error);
	}
	begin_update(q);
	if (!k->account)
		return replace_device(q, &d, error); /* the session manager generates the keys */
	if (d.account != k->account || d.device != k->device)
		return runtime_fail(
			error, QUIPU_ERR_EXISTS, "token",
			"cannot log in: the token is for device %u of account %016" PRIx64
			", but this is device %u of account %016" PRIx64,
			d.device, d.account, k->device, k->account);
	snprintf(k->token, sizeof k->token, "%s", token);
	store(q);
	on_new_token(q);
	return QUIPU_OK;
}

int quipu_login(struct quipu *q, const char *token, const char *name, struct quipu_error *error)
{
	int rv = runtime_enter(q, 0, error);

	if (rv)
		return rv;
	rv = runtime_leave(q, credentials_adopt_token(q, token, name, error), error);
	return rv ? rv : save_account(q, error);
}
