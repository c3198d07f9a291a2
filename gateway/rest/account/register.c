/* Routes for registration. The client verifies a phone number and then becomes the only device
 * of that number's account.
 *
 *   POST /v1/verification             Starts verifying {number} and returns an ID.
 *   POST /v1/verification/{id}/code   Sends a code by SMS.
 *   PUT  /v1/verification/{id}/code   Checks {code}.
 *   POST /v1/accounts                 Registers the device; returns account, device and token.
 *
 * The ID is a token that contains the encrypted number (gateway/auth/verification_token.h), so
 * nothing is stored until a code is requested. No response reveals whether a number has an
 * account before the number has been verified. */
#include "base/codec/hex.h"
#include "base/crypto/hash.h"
#include "base/crypto/sign.h"
#include "gateway/auth/registration.h"
#include "gateway/auth/sms.h"
#include "gateway/auth/verification_token.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "services/auth/auth.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const struct rate_limit start_limit = { "registrations", 60, 1000 };
static const struct rate_limit check_limit = { "verification", 60, 1000 };
static const struct rate_limit address_check_limit = { "verification-address", 200, 250 };

/* Each check is a write to the log, and one address can hold thousands of verification tokens. */
static bool admit_check(struct http_req *r, const struct verification_token *t)
{
	return rest_limit_address(r, &address_check_limit) &&
	       rest_limit(r, &check_limit, t->id, 16);
}

static bool parse_verification(struct http_req *r, const char *text, struct verification_token *t)
{
	const struct registration *reg = r->context;
	uint64_t now_s = http_wall_ms(r) / 1000;

	if (!rest_require_registration(r, r->context))
		return false;
	if (verification_token_decrypt(reg->key, text, now_s, t) && !t->expired)
		return true;
	http_problem_status(r, ST_NOT_FOUND);
	return false;
}

/* ---- starting a verification ------------------------------------------------------------- */

/* Codes are sent only to numbers that can be mobile ones, as a defense against toll fraud. */
static bool parse_mobile_number(struct http_req *r, const char *text, struct phone_number *number)
{
	const char *cause = phone_number_parse(number, text);

	if (!cause && !number->mobile_length)
		cause = "the phone number has an invalid length for a mobile number of its country";
	if (cause)
		rest_bad_request(r, cause);
	return !cause;
}

static void post_verification(struct http_req *r)
{
	const struct registration *reg = r->context;
	char id[VERIFICATION_TOKEN_LEN + 1];
	struct phone_number p;
	const char *text;
	json_t *o;

	if (!rest_require_registration(r, r->context) || !rest_limit_address(r, &start_limit))
		return;
	o = rest_parse_body(r);
	text = o ? rest_get_string(r, o, "number", PHONE_INPUT_MAX, true) : NULL;
	if (text && parse_mobile_number(r, text, &p)) {
		verification_token_create(reg->key, p.digits, http_wall_ms(r) / 1000,
					  r->env->io->rand, id);
		http_begin_json(r);
		json_put_string(&r->json, "id", id);
		json_put_string(&r->json, "country", p.country);
		json_put_u64(&r->json, "expires_in", VERIFICATION_TTL_S);
		http_reply_json(r, 201);
	}
	json_decref(o);
}

/* ---- sending and checking codes ---------------------------------------------------------- */

static void cancel_sms(struct http_req *r)
{
	const struct registration *reg = r->context;
	struct sms *m = HTTP_STATE(r, sms);

	if (m->request)
		reg->sms->cancel(reg->sms_state, m);
}

static void reply_sms_unavailable(struct http_req *r)
{
	r->retry_s = 30;
	http_problem(r, 503, "unavailable", "The SMS provider is unavailable", NULL);
}

/* Relays a challenge, such as a CAPTCHA, from the SMS webhook to the client. The gateway
 * neither interprets nor stores it. */
static void relay_challenge(struct http_req *r, const struct buf *response)
{
	json_t *o = json_loadb((const char *)response->data, response->len, JSON_REJECT_DUPLICATES,
			       NULL);
	const json_t *token = json_object_get(o, "token"), *kinds = json_object_get(o, "kinds");
	char *text = json_is_array(kinds) ? json_dumps(kinds, JSON_COMPACT) : NULL;
	const struct wire_problem problem = {
		.status = 428,
		.type = "challenge-required",
		.title = "A challenge must be solved before a code is sent",
		.detail = json_string_value(json_object_get(o, "detail")),
	};

	if (text && json_is_string(token)) {
		http_begin_json(r);
		json_put_string(&r->json, "token", json_string_value(token));
		json_put_encoded(&r->json, "kinds", text, strlen(text));
		http_reply_problem(r, problem);
	} else {
		reply_sms_unavailable(r);
	}
	free(text);
	json_decref(o);
}

static void on_sms_done(struct sms *m, enum sms_outcome outcome)
{
	struct http_req *r = m->arg;
	const struct registration *reg = r->context;

	m->request = NULL;
	switch (outcome) {
	case SMS_ACCEPTED:
		demo_record_code(reg->demo, m);
		http_begin_json(r);
		json_put_u64(&r->json, "expires_in", AUTH_CODE_MS / 1000);
		json_put_u64(&r->json, "length", VERIFICATION_CODE_LEN);
		http_reply_json(r, 202);
		break;
	case SMS_REJECTED:
		http_problem(r, 422, "not-reachable", "The phone number cannot receive SMS", NULL);
		break;
	case SMS_RETRY:
		reply_sms_unavailable(r);
		break;
	case SMS_CHALLENGE:
		relay_challenge(r, m->response);
		break;
	}
}

/* Toll fraud concentrates on a few countries, so each country has an hourly limit. */
static bool country_allowed(struct http_req *r, const char *to)
{
	uint64_t per_hour = r->env->conf->registration.country_hourly_limit;
	struct rate_limit limit = { "codes-country", (uint32_t)per_hour,
				    per_hour ? 3600000 / per_hour + 1 : 0 };
	struct phone_number p;

	/* Another gateway, with newer metadata, may have accepted the number. */
	return parse_mobile_number(r, to, &p) &&
	       rest_limit(r, &limit, p.country, strlen(p.country));
}

static void on_code_stored(void *arg, const struct auth_store_code_response *res)
{
	struct http_req *r = arg;
	const struct registration *reg = r->context;
	struct sms *m = HTTP_STATE(r, sms);

	if (res->status == ST_RATE)
		http_rate_limited(r, "codes-number", res->retry_ms);
	else if (res->status)
		http_problem_status(r, res->status);
	else if (country_allowed(r, m->to))
		reg->sms->send(reg->sms_state, m);
}

static void copy_locale(char *out, size_t size, const char *in)
{
	size_t n = 0;

	for (; in && *in && n < size - 1; in++) {
		bool letter = (*in >= 'a' && *in <= 'z') || (*in >= 'A' && *in <= 'Z') ||
			      (*in >= '0' && *in <= '9');

		if (!letter && *in != '-')
			break;
		out[n++] = *in;
	}
	out[n] = 0;
}

/* Copies the optional challenge solution. Returns false after responding with 400. */
static bool copy_solution(struct http_req *r, json_t *o, char out[SMS_SOLUTION_MAX + 1])
{
	const char *s = rest_get_string(r, o, "answer", SMS_SOLUTION_MAX, false), *p;

	for (p = s; p && *p > ' ' && *p < 127 && *p != '"' && *p != '\\'; p++)
		;
	if (p && *p)
		rest_bad_request(
			r, "answer must be printable ASCII without spaces, quotes or backslashes");
	else if (s)
		memcpy(out, s, (size_t)(p - s) + 1);
	return !r->status;
}

static void post_code(struct http_req *r)
{
	const struct registration *reg = r->context;
	const struct conf *conf = r->env->conf;
	struct rate_limit limit = { "codes-address", (uint32_t)conf->registration.address_codes,
				    conf->registration.address_refill_s * 1000 };
	struct auth_store_code_request req = { 0 };
	const char *locale;
	struct verification_token t;
	struct sms *m;
	json_t *o;
	bool valid;

	if (!parse_verification(r, r->param, &t))
		return;
	o = rest_parse_body(r);
	if (!o)
		return;
	locale = rest_get_string(r, o, "locale", 35, false);
	/* Each SMS costs money, and the caller is unauthenticated. */
	if (r->status || !rest_limit_address(r, &limit)) {
		json_decref(o);
		return;
	}
	m = HTTP_STATE(r, sms);
	http_add_cleanup(r, cancel_sms);
	m->done = on_sms_done;
	m->arg = r;
	snprintf(m->to, sizeof m->to, "+%" PRIu64, t.digits);
	copy_locale(m->locale, sizeof m->locale, locale);
	valid = copy_solution(r, o, m->solution);
	json_decref(o);
	if (!valid)
		return;
	snprintf(m->code, sizeof m->code, "%06" PRIu64, rand_below(r->env->io->rand, 1000000));
	sms_set_text(m);
	hex_encode(m->ref, t.id, 16);
	memcpy(req.tag, t.tag, 16);
	memcpy(req.verification_id, t.id, 16);
	verification_hash_code(reg->key, &t, m->code, req.code_hash);
	req.burst = (uint32_t)conf->registration.number_codes;
	req.refill_ms = conf->registration.number_refill_s * 1000;
	rest_call(r, auth_store_code(&req, on_code_stored));
}

static void on_code_checked(void *arg, const struct auth_check_code_response *res)
{
	struct http_req *r = arg;

	if (res->status == ST_WRONG_CODE) {
		json_put_u64(http_begin_json(r), "attempts", res->tries_left);
		http_problem_extended(r, res->status);
	} else if (res->status) {
		http_problem_status(r, res->status);
	} else {
		http_begin_json(r);
		json_put_bool(&r->json, "verified", true);
		json_put_u64(&r->json, "expires_in", AUTH_CODE_MS / 1000);
		http_reply_json(r, 200);
	}
}

static void put_code(struct http_req *r)
{
	const struct registration *reg = r->context;
	struct auth_check_code_request req = { 0 };
	const char *code;
	struct verification_token t;
	json_t *o;

	if (!parse_verification(r, r->param, &t) || !admit_check(r, &t))
		return;
	o = rest_parse_body(r);
	code = o ? rest_get_string(r, o, "code", VERIFICATION_CODE_LEN, true) : NULL;
	if (code && strlen(code) == VERIFICATION_CODE_LEN) {
		memcpy(req.tag, t.tag, 16);
		memcpy(req.verification_id, t.id, 16);
		verification_hash_code(reg->key, &t, code, req.code_hash);
		req.attempt_id = rand_u64(r->env->io->rand) | 1;
		rest_call(r, auth_check_code(&req, on_code_checked));
	} else if (code) {
		rest_bad_request(r, "code must have six digits");
	}
	json_decref(o);
}

/* ---- creating the account ---------------------------------------------------------------- */

/* Registration first claims the number, which yields the account ID, and then registers the
 * device in that account's shard. If the account is gone, it releases the number and starts
 * over once. Every step is idempotent, also across requests with the same verification. */
struct signup {
	struct verification_token token;
	struct auth_register_request req;
	bool restarted;
};

static void claim_number(struct http_req *r);

static void on_number_released(void *r, const struct auth_release_number_response *res)
{
	if (!rest_failed(r, res->status))
		claim_number(r);
}

static void on_registered(void *arg, const struct auth_register_response *res)
{
	struct http_req *r = arg;
	struct signup *s = HTTP_STATE(r, signup);

	if (res->status == ST_GONE && !s->restarted) {
		struct auth_release_number_request req = { .account = s->req.account };

		s->restarted = true;
		memcpy(req.tag, s->token.tag, 16);
		rest_call(r, auth_release_number(&req, on_number_released));
		return;
	}
	if (res->status == ST_LOCKED) {
		http_begin_json(r);
		json_put_base64url(&r->json, "salt", res->pin_salt, sizeof res->pin_salt);
		json_put_u64(&r->json, "wait", (res->lock_remaining_ms + 999) / 1000);
		http_problem_extended(r, res->status);
	} else if (res->status == ST_BACKUP_EXISTS) {
		json_put_id(http_begin_json(r), "account", s->req.account);
		json_put_base64url(&r->json, "root", res->backup_root.data, res->backup_root.len);
		json_put_base64url(&r->json, "list", res->list.data, res->list.len);
		http_problem_extended(r, res->status);
	} else if (res->status == ST_RATE) {
		http_rate_limited(r, "pin-attempts", res->retry_ms);
	} else if (res->status) {
		http_problem_status(r, res->status);
	} else {
		http_begin_json(r);
		json_put_id(&r->json, "account", s->req.account);
		json_put_u64(&r->json, "device", res->device);
		rest_put_token(r, s->req.account, res->device, res->epoch);
		rest_put_seal(r, &res->registration);
		http_reply_json(r, 201);
	}
}

static void on_number_claimed(void *arg, const struct auth_claim_number_response *res)
{
	struct http_req *r = arg;
	struct signup *s = HTTP_STATE(r, signup);

	if (rest_failed(r, res->status))
		return;
	s->req.account = res->account;
	s->req.generation = res->generation;
	s->req.cluster_epoch = rest_cluster_epoch(r);
	rest_call(r, auth_register(&s->req, on_registered));
}

static void claim_number(struct http_req *r)
{
	struct signup *s = HTTP_STATE(r, signup);
	struct auth_claim_number_request req = { 0 };

	memcpy(req.tag, s->token.tag, 16);
	memcpy(req.verification_id, s->token.id, 16);
	memcpy(req.mask, s->token.mask, 8);
	/* IDs with the top bit set are reserved for groups. */
	do
		req.account = rand_u64(r->env->io->rand) >> 1;
	while (!req.account);
	rest_call(r, auth_claim_number(&req, on_number_claimed));
}

static void post_account(struct http_req *r)
{
	struct signup *s = HTTP_STATE(r, signup);
	uint8_t lock[32];
	const char *text;
	json_t *o;

	o = rest_require_registration(r, r->context) ? rest_parse_body(r) : NULL;
	text = o ? rest_get_string(r, o, "verification", VERIFICATION_TOKEN_LEN, true) : NULL;
	if (text && parse_verification(r, text, &s->token) && admit_check(r, &s->token) &&
	    rest_get_fixed(r, o, "identity", s->req.identity, 32) &&
	    rest_get_fixed(r, o, "auth_key", s->req.auth_key, 32) &&
	    rest_get_fixed(r, o, "refresh", s->req.refresh_hash, 32) &&
	    (!json_object_get(o, "lock") || rest_get_fixed(r, o, "lock", lock, 32)) &&
	    (!json_object_get(o, "recovery") ||
	     rest_get_fixed(r, o, "recovery", s->req.recovery_proof, SIGN_LEN))) {
		s->req.offer_backup = json_is_true(json_object_get(o, "offer_backup"));
		memcpy(s->req.tag, s->token.tag, 16);
		memcpy(s->req.mask, s->token.mask, 8);
		if (json_object_get(o, "lock"))
			sha256(lock, 32, s->req.pin_hash);
		if (!sign_public_key_valid(s->req.identity) ||
		    !sign_public_key_valid(s->req.auth_key))
			rest_bad_request(r,
					 "identity and auth_key must be valid Ed25519 public keys");
		else
			claim_number(r);
	}
	json_decref(o);
}

static const struct http_route routes[] = {
	{ "POST", "/v1/verification", post_verification, HTTP_AUTH_NONE, HTTP_BODY_SMALL },
	{ "POST", "/v1/verification/{}/code", post_code, HTTP_AUTH_NONE, HTTP_BODY_SMALL },
	{ "PUT", "/v1/verification/{}/code", put_code, HTTP_AUTH_NONE, HTTP_BODY_SMALL },
	{ "POST", "/v1/accounts", post_account, HTTP_AUTH_NONE, HTTP_BODY_SMALL },
	{ 0 },
};

void rest_add_register(struct http *h, struct registration *registration)
{
	http_add_routes(h, routes, registration, NULL);
}
