/* Registration: a phone number is verified, then it has an account whose one device is
 * the caller's.
 *
 *   POST /v1/verification {number}                       -> id
 *   POST /v1/verification/{id}/code {locale, answer}     a text message with a code
 *   PUT  /v1/verification/{id}/code {code}               that one
 *   POST /v1/accounts {verification, identity, auth_key, refresh, lock}
 *                                                        -> account, device, token
 *
 * The id has the number inside, sealed (gateway/auth/verification_token.h): nothing is kept before a code is
 * asked for, and no answer depends on whether the number has an account, until its
 * owner has shown that he reads its messages. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/codec/hex.h"
#include "base/crypto/hash.h"
#include "base/crypto/sign.h"
#include "services/account/auth.h"
#include "gateway/rest/rest.h"
#include "gateway/auth/sms.h"
#include "gateway/auth/verification_token.h"
#include "gateway/rest/routes.h"
#include "gateway/auth/registration.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const struct limit starts = { "registrations", 60, 1000 };
static const struct limit checks = { "verification", 60, 1000 };
static const struct limit address_checks = { "verification-address", 200, 250 };

/* Each check is a write to the log, and one address can hold thousands of tickets. */
static bool admit_check(struct http_req *r, const struct ticket *t)
{
	return rest_limit_address(r, &address_checks) && rest_limit(r, &checks, t->id, 16);
}

static void auth(struct http_req *r, uint64_t account, const struct auth *a, route_cb *cb)
{
	struct buf b = BUF_INIT;

	auth_encode(&b, a);
	rest_propose(r, CMD_AUTH, account, 0, &b, cb);
	buf_release(&b);
}

static bool is_open(struct http_req *r)
{
	const struct registration *reg = r->state;

	if (reg->sms)
		return true;
	http_problem(r, 404, "not-found", "No such resource",
		     "there is no registration by number here");
	return false;
}

static bool ticket_of(struct http_req *r, const char *text, struct ticket *t)
{
	const struct registration *reg = r->state;
	uint64_t now_s = http_wall_ms(r) / 1000;

	if (!is_open(r))
		return false;
	if (ticket_open(reg->ticket_key, text, now_s, t))
		return true;
	http_problem_status(r, ST_NOT_FOUND);
	return false;
}

/* ---- start ------------------------------------------------------------------ */

static void post_verification(struct http_req *r)
{
	const struct registration *reg = r->state;
	char id[TICKET_LEN + 1];
	const char *text, *why;
	struct phone p;
	json_t *o;

	if (!is_open(r) || !rest_limit_address(r, &starts))
		return;
	o = rest_body(r);
	text = o ? rest_text(r, o, "number", 40, true) : NULL;
	if (text && !phone_parse(&p, text, &why)) {
		rest_bad(r, why);
	} else if (text) {
		ticket_make(reg->ticket_key, p.digits, http_wall_ms(r) / 1000, r->env->io->rand,
			    id);
		buf_printf(&r->reply,
			   "{\"id\":\"%s\",\"country\":\"%s\","
			   "\"expires_in\":%d}",
			   id, p.country, TICKET_MAX_S);
		http_reply(r, 201, "application/json");
	}
	json_decref(o);
}

/* ---- a code ----------------------------------------------------------------- */

static void sms_drop(struct http_req *r)
{
	const struct registration *reg = r->state;
	struct sms *m = r->aside;

	if (m->sending)
		reg->sms->cancel(reg->sms_state, m);
	explicit_bzero(m, sizeof *m);
	free(m);
}

static void no_sms(struct http_req *r)
{
	r->retry_s = 30;
	http_problem(r, 503, "unavailable", "No message could be sent", NULL);
}

/* The operator's own service doubts that somebody is there.  What it wants is between it
 * and the client: nothing of it is known or kept here. */
static void challenge(struct http_req *r, const struct buf *said)
{
	json_t *o = json_loadb((const char *)said->data, said->len, JSON_REJECT_DUPLICATES, NULL);
	const json_t *token = json_object_get(o, "token"), *kinds = json_object_get(o, "kinds");
	json_t *more = json_is_string(token) && json_is_array(kinds) ?
			       json_pack("{s:O,s:O}", "token", token, "kinds", kinds) :
			       NULL;
	char *text = json_dumps(more, JSON_COMPACT);

	if (text) {
		http_problem(r, 428, "challenge-required", "Something is to be solved first",
			     json_string_value(json_object_get(o, "detail")));
		r->reply.data[r->reply.len - 1] = ',';
		buf_puts(&r->reply, text + 1);
	} else {
		no_sms(r);
	}
	free(text);
	json_decref(more);
	json_decref(o);
}

static void sms_done(struct sms *m, enum sms_outcome outcome)
{
	struct http_req *r = m->arg;

	m->sending = NULL;
	switch (outcome) {
	case SMS_ACCEPTED:
		buf_printf(&r->reply, "{\"expires_in\":%u,\"length\":%d}", AUTH_CODE_MS / 1000,
			   TICKET_CODE_LEN);
		http_reply(r, 202, "application/json");
		break;
	case SMS_REFUSED:
		http_problem(r, 422, "not-reachable", "The number gets no messages", NULL);
		break;
	case SMS_LATER:
		no_sms(r);
		break;
	case SMS_CHALLENGE:
		challenge(r, m->said);
		break;
	}
}

/* Numbers that pay who has them called are of a few countries: what one of them gets in
 * an hour has an end. */
static bool country_allowed(struct http_req *r, const char *to)
{
	uint64_t an_hour = r->env->conf->registration.country_hourly_limit;
	struct limit limit = { "codes-country", (uint32_t)an_hour,
			       an_hour ? 3600000 / an_hour + 1 : 0 };
	const char *why;
	struct phone p;

	/* Another gateway, with a newer country table, may have accepted the number. */
	if (!phone_parse(&p, to, &why)) {
		rest_bad(r, why);
		return false;
	}
	return rest_limit(r, &limit, p.prefix, strlen(p.prefix));
}

static void code_kept(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct registration *reg = r->state;
	struct sms *m = r->aside;

	if (!rest_came(r, err))
		return;
	if (res->status == ST_RATE)
		http_rate_limited(r, "codes-number", res->n);
	else if (res->status)
		http_problem_status(r, res->status);
	else if (country_allowed(r, m->to))
		reg->sms->send(reg->sms_state, m);
}

static void locale_copy(char *out, size_t size, const char *in)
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

/* As it stands in JSON, whatever it says.  None is fine. */
static bool answer_copy(struct http_req *r, json_t *o, char out[SMS_ANSWER_MAX + 1])
{
	const char *s = rest_text(r, o, "answer", SMS_ANSWER_MAX, false), *p;

	for (p = s; p && *p > ' ' && *p < 127 && *p != '"' && *p != '\\'; p++)
		;
	if (p && *p)
		rest_bad(r, "answer has no blanks, quotes or backslashes");
	else if (s)
		memcpy(out, s, (size_t)(p - s) + 1);
	return !r->status;
}

static void post_code(struct http_req *r)
{
	const struct registration *reg = r->state;
	const struct conf *conf = r->env->conf;
	struct limit limit = { "codes-address", (uint32_t)conf->registration.address_codes,
			       conf->registration.address_refill_s * 1000 };
	struct auth a = { .op = AUTH_CODE };
	const char *locale;
	struct ticket t;
	struct sms *m;
	json_t *o;
	bool good;

	if (!ticket_of(r, r->param, &t))
		return;
	o = rest_body(r);
	if (!o)
		return;
	locale = rest_text(r, o, "locale", 35, false);
	/* Money is spent from here on, and who asks is nobody yet. */
	if (r->status || !rest_limit_address(r, &limit)) {
		json_decref(o);
		return;
	}
	m = xcalloc(1, sizeof *m);
	r->aside = m;
	r->drop = sms_drop;
	m->done = sms_done;
	m->arg = r;
	phone_text(t.digits, m->to);
	locale_copy(m->locale, sizeof m->locale, locale);
	good = answer_copy(r, o, m->answer);
	json_decref(o);
	if (!good)
		return;
	snprintf(m->code, sizeof m->code, "%06" PRIu64, rand_below(r->env->io->rand, 1000000));
	snprintf(m->text, sizeof m->text, "%s is your Quipu code. Tell it nobody.", m->code);
	hex_encode(m->ref, t.id, 16);
	memcpy(a.tag, t.tag, 16);
	memcpy(a.id, t.id, 16);
	ticket_code(reg->ticket_key, &t, m->code, a.proof);
	a.n = conf->registration.number_codes;
	a.m = conf->registration.number_refill_s * 1000;
	auth(r, auth_number_home(t.tag), &a, code_kept);
}

static void code_checked(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_came(r, err))
		return;
	if (res->status == ST_WRONG_CODE) {
		http_problem_extended(r, res->status, "\"tries\":%" PRIu64, res->n);
	} else if (res->status) {
		http_problem_status(r, res->status);
	} else {
		buf_printf(&r->reply, "{\"verified\":true,\"expires_in\":%u}", AUTH_CODE_MS / 1000);
		http_reply(r, 200, "application/json");
	}
}

static void put_code(struct http_req *r)
{
	const struct registration *reg = r->state;
	struct auth a = { .op = AUTH_CHECK };
	const char *code;
	struct ticket t;
	json_t *o;

	if (!ticket_of(r, r->param, &t) || !admit_check(r, &t))
		return;
	o = rest_body(r);
	code = o ? rest_text(r, o, "code", TICKET_CODE_LEN, true) : NULL;
	if (code && strlen(code) == TICKET_CODE_LEN) {
		memcpy(a.tag, t.tag, 16);
		memcpy(a.id, t.id, 16);
		ticket_code(reg->ticket_key, &t, code, a.proof);
		a.n = rand_u64(r->env->io->rand) | 1;
		auth(r, auth_number_home(t.tag), &a, code_checked);
	} else if (code) {
		rest_bad(r, "a code has six digits");
	}
	json_decref(o);
}

/* ---- the account ------------------------------------------------------------- */

/* Three steps: claim the number, which names the account; register there; and where
 * that account was erased, give the number back and begin anew.  Each may be repeated,
 * also by a later request of the same verification. */
struct joining {
	struct ticket t;
	struct auth a;
	uint64_t account;
	bool again;
};

static void joining_drop(struct http_req *r)
{
	explicit_bzero(r->aside, sizeof(struct joining));
	free(r->aside);
}

static void claim(struct http_req *r);

static void released(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	(void)res;
	if (rest_came(r, err))
		claim(r);
}

static void registered(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct joining *j = r->aside;
	struct buf salt = BUF_INIT;

	if (!rest_came(r, err))
		return;
	if (res->status == ST_GONE && !j->again) {
		struct auth a = { .op = AUTH_RELEASE, .n = j->account };

		j->again = true;
		memcpy(a.tag, j->t.tag, 16);
		auth(r, auth_number_home(j->t.tag), &a, released);
		return;
	}
	if (res->status == ST_LOCKED) {
		base64url_put(&salt, res->records, res->records_len);
		http_problem_extended(r, res->status, "\"salt\":\"%.*s\",\"wait\":%" PRIu64,
				      (int)salt.len, (const char *)salt.data,
				      (res->n + 999) / 1000);
		buf_release(&salt);
	} else if (res->status == ST_RATE) {
		http_rate_limited(r, "lock-tries", res->n);
	} else if (res->status) {
		http_problem_status(r, res->status);
	} else {
		buf_printf(&r->reply, "{\"account\":\"%016" PRIx64 "\",\"device\":%u,", j->account,
			   res->device);
		rest_put_token(r, j->account, res->device, res->epoch);
		buf_u8(&r->reply, '}');
		http_reply(r, 201, "application/json");
	}
}

static void claimed(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct joining *j = r->aside;

	if (!rest_came(r, err))
		return;
	if (res->status) {
		http_problem_status(r, res->status);
		return;
	}
	j->account = res->n;
	j->a.n = res->stamp;
	auth(r, j->account, &j->a, registered);
}

static void claim(struct http_req *r)
{
	struct joining *j = r->aside;
	struct auth a = { .op = AUTH_CLAIM };

	memcpy(a.tag, j->t.tag, 16);
	memcpy(a.id, j->t.id, 16);
	memcpy(a.cover, j->t.cover, 8);
	/* The top bit is the groups'. */
	do
		a.n = rand_u64(r->env->io->rand) >> 1;
	while (!a.n);
	auth(r, auth_number_home(j->t.tag), &a, claimed);
}

static void post_account(struct http_req *r)
{
	struct joining *j = xcalloc(1, sizeof *j);
	uint8_t lock[32];
	const char *text;
	json_t *o;

	r->aside = j;
	r->drop = joining_drop;
	o = is_open(r) ? rest_body(r) : NULL;
	text = o ? rest_text(r, o, "verification", TICKET_LEN, true) : NULL;
	if (text && ticket_of(r, text, &j->t) && admit_check(r, &j->t) &&
	    rest_fixed(r, o, "identity", j->a.identity, 32) &&
	    rest_fixed(r, o, "auth_key", j->a.key, 32) &&
	    rest_fixed(r, o, "refresh", j->a.refresh, 32) &&
	    (!json_object_get(o, "lock") || rest_fixed(r, o, "lock", lock, 32))) {
		j->a.op = AUTH_REGISTER;
		memcpy(j->a.tag, j->t.tag, 16);
		if (json_object_get(o, "lock"))
			sha256(lock, 32, j->a.proof);
		if (!sign_public_ok(j->a.identity) || !sign_public_ok(j->a.key))
			rest_bad(r, "identity and auth_key are Ed25519 keys");
		else
			claim(r);
	}
	json_decref(o);
}

static const struct http_route routes[] = {
	{ "POST", "/v1/verification", post_verification, false, true },
	{ "POST", "/v1/verification/{}/code", post_code, false, true },
	{ "PUT", "/v1/verification/{}/code", put_code, false, true },
	{ "POST", "/v1/accounts", post_account, false, true },
	{ NULL, NULL, NULL, false, false },
};

void rest_add_register(struct http *h, struct registration *registration)
{
	http_add_routes(h, routes, registration, NULL);
}
