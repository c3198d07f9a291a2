/* The route with which a device returns its registration after a restore (decision 90).
 *
 *   POST /v1/accounts/replay   Takes {seal, discovery}, or the {token} that an operator has issued.
 *
 * It needs no other credential, because it only repeats what the server has done before. The
 * account's shard first checks the registration, so that a removed device cannot obtain a number.
 * The number's shard comes next, so that its former owner cannot obtain an account. Every step is
 * idempotent. */
#include "base/codec/base64.h"
#include "gateway/auth/registration_seal.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"

#include <string.h>

static const struct rate_limit address_limit = { "registration-replays", 600, 100 };

struct replay {
	struct auth_registration registration;
	bool hidden; /* according to the device's copy of the settings, which returns later */
};

void rest_put_seal(struct http_req *r, const struct auth_registration *registration)
{
	struct buf *seal = http_buffer(r);

	if (!r->env->log_key)
		return;
	registration_seal(seal, r->env->log_key, registration, r->env->io->rand);
	json_put_base64url(&r->json, "seal", seal->data, seal->len);
}

static void on_replayed(void *arg, const struct auth_replay_response *res)
{
	struct http_req *r = arg;
	struct auth_release_number_request req = {
		.account = HTTP_STATE(r, replay)->registration.account
	};

	if (rest_failed(r, res->status))
		return;
	memcpy(req.tag, res->former_tag, sizeof req.tag);
	if (res->changes_number)
		rest_call(r, auth_release_number(&req, NULL));
	else
		http_reply(r, 204, NULL);
}

static void replay_account(struct http_req *r)
{
	struct auth_replay_request req = { HTTP_STATE(r, replay)->registration };

	rest_call(r, auth_replay(&req, on_replayed));
}

static void on_number_replayed(void *r, const struct auth_replay_number_response *res)
{
	if (!rest_failed(r, res->status))
		replay_account(r);
}

static void on_checked(void *arg, const struct auth_check_replay_response *res)
{
	struct http_req *r = arg;
	const struct replay *replay = HTTP_STATE(r, replay);
	struct auth_replay_number_request req = { replay->registration,
						  res->has_settings ? res->undiscoverable :
								      replay->hidden };

	if (rest_failed(r, res->status))
		return;
	if (res->outdated)
		http_reply(r, 204, NULL);
	else if (req.registration.generation)
		rest_call(r, auth_replay_number(&req, on_number_replayed));
	else
		replay_account(r);
}

static void read_seal(struct http_req *r, const json_t *text, struct auth_registration *out)
{
	struct buf *seal = http_buffer(r);

	if (!r->env->log_key ||
	    !base64url_get(seal, json_string_value(text), json_string_length(text)) ||
	    !registration_unseal(out, r->env->log_key, buf_bytes(seal)))
		http_problem(r, 422, "signature", status_title(ST_SIGNATURE),
			     "the seal is not from this cluster");
}

/* The token of a device that had others beside it must not remove those. */
static void read_token(struct http_req *r, const json_t *text, struct auth_registration *out)
{
	struct token_claims claims;
	const char *reason;

	if (token_verify(r->env->keys, json_string_value(text), json_string_length(text),
			 http_wall_ms(r) / 1000, &claims, &reason))
		http_problem(r, 422, "signature", status_title(ST_SIGNATURE), reason);
	else if (!claims.sole)
		http_problem(r, 403, "forbidden", status_title(ST_FORBIDDEN),
			     "no operator has issued the token for the account's only device");
	else
		*out = (struct auth_registration){ .account = claims.account,
						   .device = claims.device,
						   .epoch = claims.epoch,
						   .issued_ms = claims.issued_s * 1000 };
}

static void post_replay(struct http_req *r)
{
	struct auth_registration *registration = &HTTP_STATE(r, replay)->registration;
	json_t *o = rest_limit_address(r, &address_limit) ? rest_parse_body(r) : NULL;

	if (json_is_string(json_object_get(o, "seal")))
		read_seal(r, json_object_get(o, "seal"), registration);
	else if (json_is_string(json_object_get(o, "token")))
		read_token(r, json_object_get(o, "token"), registration);
	else if (o)
		rest_bad_request(r, "seal or token must be a string");
	HTTP_STATE(r, replay)->hidden = json_is_false(json_object_get(o, "discovery"));
	json_decref(o);
	if (!r->status)
		rest_call(r, auth_check_replay(&(struct auth_check_replay_request){ *registration },
					       on_checked));
}

static const struct http_route routes[] = {
	{ "POST", "/v1/accounts/replay", post_replay, HTTP_AUTH_NONE, HTTP_BODY_SMALL },
	{ 0 },
};

void rest_add_replay(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
