/* Renews the access token with which a device authenticates to the gateway.
 *
 * The server decides whether a token is valid. A rejected token is renewed whatever the local
 * clock shows, which serves only to renew it before that happens.
 *
 * A refresh secret can be used once. Its successor is therefore stored before the request is sent,
 * the request is repeated unchanged until it has been answered, and only the holder of the device
 * sends it. If the secret has been used nevertheless, the device has been copied. It then removes
 * itself from the account, because the copy may be a thief's.
 *
 * After a restore, the same operation first returns the device's registration (decision 90),
 * because all requests wait for it. */
#include "base/backoff.h"
#include "client/runtime/credentials_impl.h"

#include <stdio.h>

#define RENEW_RETRY_MIN_MS 250
#define RENEW_RETRY_MAX_MS 30000

struct renewal_op {
	struct runtime_op op;
	bool replayed;
};

static void accept_renewal(struct quipu *q, const char *token, json_int_t lifetime_s)
{
	struct credentials *k = &q->runtime->auth->credentials;

	credentials_begin_update(q);
	snprintf(k->token, sizeof k->token, "%s", token);
	memcpy(k->refresh, k->next, sizeof k->refresh);
	k->has_next = false;
	k->issued_ms = clock_wall_ms(q->clock);
	k->lifetime_s = lifetime_s >= 2 && lifetime_s <= 86400 ? (uint32_t)lifetime_s :
								 DEFAULT_LIFETIME_S;
	credentials_store(q);
	credentials_on_new_token(q);
}

static void post_refresh(struct runtime_op *op, const uint8_t present[32],
			 const uint8_t next_hash[SHA256_LEN],
			 void (*on_response)(struct runtime_op *, const struct runtime_response *))
{
	const struct credentials *k = &op->q->runtime->auth->credentials;
	uint8_t signature[SIGN_LEN];

	sessions_sign_refresh(op->q->sessions, present, next_hash, signature);
	runtime_op_request(
		op,
		&(struct runtime_request){
			.method = "POST",
			.repeatable = true,
			.path = "/v1/tokens/refresh",
			.anonymous = true,
			.json = json_pack("{s:o,s:I,s:o,s:o,s:o}", "account", json_id(k->account),
					  "device", (json_int_t)k->device, "present",
					  json_bytes(present, sizeof k->refresh), "next",
					  json_bytes(next_hash, SHA256_LEN), "signature",
					  json_bytes(signature, sizeof signature)) },
		on_response);
}

static void on_refusal(struct runtime_op *op, const struct runtime_response *r)
{
	/* The server deletes a removed device's refresh secret. The gateway of another cluster
	 * gives the same response. */
	if (r->status == 401 && strcmp(r->problem, "token-invalid") == 0)
		credentials_stop(op->q, "device-unknown");
	else if (!runtime_stop_if_removed(op->q, r->status, r->problem))
		runtime_op_fail_response(op, r, "cannot renew the access token");
}

static void on_token_response(struct runtime_op *op, const struct runtime_response *r)
{
	static const uint8_t no_successor[SHA256_LEN];
	const char *token = json_string_value(json_object_get(r->json, "token"));
	struct quipu *q = op->q;

	if (r->ok && credentials_is_valid_token(token)) {
		accept_renewal(q, token,
			       json_integer_value(json_object_get(r->json, "expires_in")));
		runtime_op_succeed(op);
	} else if (r->ok) {
		runtime_op_fail(
			op, QUIPU_ERR_SERVER, "token",
			"cannot renew the access token: the new token is missing, malformed or "
			"longer than %d bytes",
			DELIVERY_TOKEN_MAX);
	} else if (r->status == 409 && strcmp(r->problem, "token-used") == 0) {
		post_refresh(op, q->runtime->auth->credentials.refresh, no_successor, on_refusal);
	} else {
		on_refusal(op, r);
	}
}

static void request_replay(struct runtime_op *op);

/* A restored server may not know the current secret, and names a value to sign instead. */
static void on_renewal_response(struct runtime_op *op, const struct runtime_response *r)
{
	const struct credentials *k = &op->q->runtime->auth->credentials;
	uint8_t present[sizeof k->refresh], hash[SHA256_LEN];

	if (strcmp(r->problem, "device-lost") == 0 && !((struct renewal_op *)op)->replayed &&
	    credentials_replay(op->q)) {
		request_replay(op);
		return;
	}
	if (r->status != 409 || strcmp(r->problem, "token-lost") != 0 ||
	    !json_get_bytes(json_object_get(r->json, "present"), present, sizeof present)) {
		on_token_response(op, r);
		return;
	}
	sha256(k->next, sizeof k->next, hash);
	post_refresh(op, present, hash, on_token_response);
}

static void end_renewal(struct quipu *q, const struct quipu_error *error)
{
	struct authentication *auth = q->runtime->auth;
	/* Back off even after a success, in case the server keeps rejecting its new tokens. */
	uint64_t delay_ms = backoff_delay(RENEW_RETRY_MIN_MS, RENEW_RETRY_MAX_MS, auth->renewals++);

	auth->renewal = NULL;
	auth->renewal_wanted = false;
	auth->renew_error = *error;
	auth->renew_retry_us = runtime_now(q) + backoff_jitter_down(delay_ms, q->rand) * US_PER_MS;
	if (error->code && auth->token_rejected)
		connection_set_outage(q, error, true);
	runtime_wake(q);
}

static void release_renewal(struct runtime_op *op)
{
	end_renewal(op->q, &op->error);
}

static void request_renewal(struct runtime_op *op)
{
	struct quipu *q = op->q;
	struct credentials *k = &q->runtime->auth->credentials;
	uint8_t hash[SHA256_LEN];

	if (!k->has_next) {
		credentials_begin_update(q);
		rand_fill(q->rand, k->next, sizeof k->next);
		k->has_next = true;
		credentials_store(q);
	}
	sha256(k->next, sizeof k->next, hash);
	post_refresh(op, k->refresh, hash, on_renewal_response);
}

/* After a refusal, the next response that reports the device as lost or removed stops it. */
static void on_replay_response(struct runtime_op *op, const struct runtime_response *r)
{
	struct quipu *q = op->q;
	struct authentication *auth = q->runtime->auth;

	if (client_status_is_transient(r->status)) {
		runtime_op_fail_response(op, r, "cannot return the registration after a restore");
		return;
	}
	credentials_begin_update(q);
	auth->credentials.replay_due = false;
	credentials_store(q);
	auth->replay_refused = !r->ok;
	if (q->engine && delivery_state(q->engine) == DELIVERY_IDLE)
		delivery_resume(q->engine);
	if (auth->credentials.renewable &&
	    (auth->token_rejected || auth->renew_us <= runtime_now(q)))
		request_renewal(op);
	else
		runtime_op_succeed(op);
}

static void request_replay(struct runtime_op *op)
{
	const struct credentials *k = &op->q->runtime->auth->credentials;
	const struct runtime_request request = {
		.method = "POST",
		.path = "/v1/accounts/replay",
		.json = *k->seal ? json_pack("{s:s}", "seal", k->seal) :
				   json_pack("{s:s}", "token", k->token),
		.anonymous = true,
		.repeatable = true,
	};

	CALL_MODULES(op->q, on_replay, request.json);
	((struct renewal_op *)op)->replayed = true;
	runtime_op_request(op, &request, on_replay_response);
}

void renewal_poll(struct quipu *q)
{
	static const struct runtime_op_type type = { .size = sizeof(struct renewal_op),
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
	q->runtime->auth->renewal = runtime_op_start(q, &type, NULL);
	if (q->runtime->auth->renewal && runtime_replay_is_due(q))
		request_replay(q->runtime->auth->renewal);
	else if (q->runtime->auth->renewal)
		request_renewal(q->runtime->auth->renewal);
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
