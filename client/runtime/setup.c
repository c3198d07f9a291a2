/* Gives a device its account after registration, linking or quipu_login(), and logs it out or
 * deletes the account. */
#include "base/codec/base64.h"
#include "client/content/text.h"
#include "client/runtime/credentials_impl.h"
#include "client/sessions/key_store.h"

#include <inttypes.h>
#include <stdio.h>

/* The key store tables that stay valid when a stopped device registers or links again. */
#define KEPT_TABLES                                                                          \
	(1ull << KEYSTORE_PEER | 1ull << KEYSTORE_GROUP | 1ull << KEYSTORE_GROUP_EPOCHS |    \
	 1ull << KEYSTORE_KEY_LOG | 1ull << KEYSTORE_UPLOAD | 1ull << KEYSTORE_INVITATION |  \
	 1ull << KEYSTORE_ACCOUNT_STATE | 1ull << KEYSTORE_GOSSIP | 1ull << KEYSTORE_LABEL | \
	 1ull << KEYSTORE_FORMER_IDENTITIES | 1ull << KEYSTORE_SEALED_CHANGE |               \
	 1ull << KEYSTORE_USED_LISTS)

int runtime_check_replaceable(struct quipu *q, struct quipu_error *error)
{
	if (!q->account || *q->runtime->auth->credentials.stop)
		return QUIPU_OK;
	return runtime_fail(error, QUIPU_ERR_EXISTS, "exists",
			    "this device already belongs to account %016" PRIx64, q->account);
}

static int set_name(struct credentials *k, const char *name, struct quipu_error *error)
{
	struct buf b = BUF_INIT;
	struct err e;
	int rv = text_normalize_name(&b, bytes_text(name), QUIPU_NAME_MAX, &e);

	if (!rv)
		memcpy(k->name, b.data, b.len + 1);
	buf_release(&b);
	return rv ? runtime_fail_err(error, &e) : QUIPU_OK;
}

static int save_account(struct quipu *q, struct quipu_error *error)
{
	const char *token = q->runtime->auth->credentials.renewable ? NULL : runtime_token(q);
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
	struct authentication *auth = q->runtime->auth;

	if (!d->account || is_group_id(d->account) || !d->device ||
	    (d->token && !credentials_is_valid_token(d->token)))
		return runtime_fail(
			error, QUIPU_ERR_SERVER, "protocol",
			"cannot set up the device: its account, number or token is invalid");
	if (q->account && q->account != d->account)
		return runtime_fail(error, QUIPU_ERR_EXISTS, "exists",
				    "cannot set up the device for account %016" PRIx64
				    ": its directory holds the history of account %016" PRIx64,
				    d->account, q->account);
	if (set_name(&k, d->name ? d->name : auth->credentials.name, error))
		return QUIPU_ERR_INVALID;
	holder_stop_engine(q);
	CALL_MODULES(q, on_new_device, d);
	if (q->account)
		db_store_reset(q->db, KEPT_TABLES);
	snprintf(k.token, sizeof k.token, "%s", d->token ? d->token : "");
	snprintf(k.seal, sizeof k.seal, "%s", d->seal ? d->seal : "");
	if (d->refresh)
		memcpy(k.refresh, d->refresh, sizeof k.refresh);
	auth->credentials = k;
	prim_wipe(&k, sizeof k);
	credentials_store(q);
	credentials_on_new_token(q);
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
	config = dispatch_sessions_config(q);
	/* This ends with the commit that makes the new device durable. */
	if (sessions_import_identity(&config, d->identity, d->grant, d->backup, &e)) {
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
	     device > 0 && device <= UINT32_MAX && credentials_is_valid_token(token);
	d->device = (uint32_t)device;
	json_decref(claims);
	buf_release(&b);
	return ok;
}

int setup_adopt_token(struct quipu *q, const char *token, const char *name,
		      struct quipu_error *error)
{
	struct runtime_new_device d = { .token = token, .name = name };
	struct credentials *k = &q->runtime->auth->credentials;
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
	credentials_begin_update(q);
	if (!k->account)
		return replace_device(q, &d, error); /* the session manager generates the keys */
	if (d.account != k->account || d.device != k->device)
		return runtime_fail(
			error, QUIPU_ERR_EXISTS, "token",
			"cannot log in: the token is for device %u of account %016" PRIx64
			", but this is device %u of account %016" PRIx64,
			d.device, d.account, k->device, k->account);
	snprintf(k->token, sizeof k->token, "%s", token);
	credentials_store(q);
	credentials_on_new_token(q);
	return QUIPU_OK;
}

int quipu_login(struct quipu *q, const char *token, const char *name, struct quipu_error *error)
{
	int rv = runtime_enter(q, 0, error);

	if (rv)
		return rv;
	rv = runtime_leave(q, setup_adopt_token(q, token, name, error), error);
	return rv ? rv : save_account(q, error);
}

/* The server also closes the connection, which can stop the device before the response arrives. */
static void poll_logout(struct runtime_op *op)
{
	const struct quipu_error *stop = stop_cause(op->q);

	if (!stop)
		return;
	if (stop_is_removal(stop->name))
		runtime_op_succeed(op);
	else
		runtime_op_fail(op, stop->code, stop->name, "cannot log out: %s", stop->message);
}

static void on_logout_response(struct runtime_op *op, const struct runtime_response *r)
{
	if (r->ok) {
		runtime_op_succeed(op);
		credentials_stop(op->q, "device-removed");
	} else {
		runtime_op_fail_response(op, r, "cannot log out");
	}
}

int quipu_logout(struct quipu *q, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct runtime_op),
						     .needs = RUNTIME_ACCOUNT | RUNTIME_DEVICE,
						     .poll = poll_logout };
	struct runtime_op *op = runtime_op_start(q, &type, user);
	char path[32];
	const struct runtime_request request = { .method = "DELETE", .path = path, .sign = true };

	if (!op)
		return user->error.code;
	snprintf(path, sizeof path, "/v1/devices/%u", q->device);
	if (stop_cause(q))
		poll_logout(op);
	else
		runtime_op_request(op, &request, on_logout_response);
	return QUIPU_OK;
}

static void on_deletion_response(struct runtime_op *op, const struct runtime_response *r)
{
	if (r->ok)
		on_logout_response(op, r);
	else if (strcmp(r->problem, "forbidden") == 0)
		runtime_op_fail(op, QUIPU_ERR_DENIED, "forbidden",
				"only the primary device can delete the account");
	else
		runtime_op_fail_response(op, r, "cannot delete the account");
}

/* Erasure also removes this device, which it may notice before the response. Only a registration of
 * the number at that very moment could have the same effect on a primary device, so the first
 * request makes sure that it was still there. */
struct deletion_op {
	struct runtime_op common;
	bool requested;
};

static void poll_deletion(struct runtime_op *op)
{
	const struct quipu_error *stop = stop_cause(op->q);

	if (stop && ((struct deletion_op *)op)->requested && stop_is_removal(stop->name))
		runtime_op_succeed(op);
	else if (stop)
		runtime_op_fail(op, stop->code, stop->name, "cannot delete the account: %s",
				stop->message);
}

static void request_deletion(struct runtime_op *op, const struct runtime_response *r)
{
	const struct runtime_request request = { .method = "DELETE",
						 .path = "/v1/accounts/me",
						 .sign = true };

	((struct deletion_op *)op)->requested = r->ok;
	if (r->ok)
		runtime_op_request(op, &request, on_deletion_response);
	else
		runtime_op_fail_response(op, r, "cannot delete the account");
}

int quipu_delete_account(struct quipu *q, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct deletion_op),
						     .needs = RUNTIME_ACCOUNT | RUNTIME_DEVICE,
						     .poll = poll_deletion };
	const struct runtime_request request = { .method = "GET", .path = "/v1/account" };
	struct runtime_op *op = runtime_op_start(q, &type, user);

	if (!op)
		return user->error.code;
	runtime_op_request(op, &request, request_deletion);
	return QUIPU_OK;
}
