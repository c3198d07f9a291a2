/* Makes the checks of a route's `auth` that need a shard, and then runs its handler.
 *
 * An unsigned request to an HTTP_AUTH_SIGNED route receives 403 with a challenge. The client
 * repeats it with a signature that covers the challenge, the method, the target and the body.
 *
 * A challenge consists of the device's request counter and the gateway's wall clock (u64
 * each, little endian), so any gateway can check it without state of its own. The counter
 * lives in the account's shard and is incremented before the handler runs, which makes a
 * signature single-use. The timestamp bounds the life of a signature that was never used.
 *
 * Only a valid signature advances the counter or counts against the rate limit. A stolen
 * token therefore cannot be used to block the owner's signed requests. */
#include "base/bytes.h"
#include "base/codec/base64.h"
#include "base/proto/signed_request.h"
#include "gateway/rest/audit_admission.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "services/auth/auth.h"

#include <string.h>

/* Applies in both directions, because another gateway may have issued the challenge. */
#define CHALLENGE_TTL_MS 120000u

static const struct rate_limit signed_requests = { "signed-requests", 60, 1000 };

static void send_challenge(struct http_req *r, uint64_t counter, const char *reason)
{
	uint8_t challenge[CHALLENGE_LEN];
	struct buf text = BUF_INIT;

	put_u64(challenge, counter);
	put_u64(challenge + 8, http_wall_ms(r));
	base64url_put(&text, challenge, sizeof challenge);
	http_set_header(r, CHALLENGE_HEADER, "%.*s", (int)text.len, (const char *)text.data);
	buf_release(&text);
	http_problem(r, 403, "signature-required", "The request needs a device signature", reason);
}

static bool challenge_is_fresh(const struct http_req *r, const uint8_t *challenge, uint64_t counter)
{
	uint64_t now = http_wall_ms(r), issued = get_u64(challenge + 8);

	return get_u64(challenge) == counter &&
	       (now > issued ? now - issued : issued - now) <= CHALLENGE_TTL_MS;
}

static void on_counter_advanced(void *arg, const struct auth_count_signed_response *res)
{
	struct http_req *r = arg;

	r->signed_counter = res->counter;
	if (res->status == ST_CHANGED)
		send_challenge(r, res->counter, "another request has used the challenge");
	else if (res->status)
		http_problem_status(r, res->status);
	else
		r->route->handle(r);
}

static void advance_counter(struct http_req *r, uint64_t counter)
{
	struct auth_count_signed_request req = { .caller = rest_caller(r),
						 .counter = counter,
						 .attempt_id = rand_u64(r->env->io->rand) | 1 };

	if (!rest_limit_device(r, &signed_requests))
		return;
	/* Skip the write rate limit, because a stolen token can exhaust it. */
	r->write_admitted = true;
	rest_call(r, auth_count_signed(&req, on_counter_advanced));
}

/* `header` is the decoded SIGNATURE_HEADER: the challenge, then the signature. */
static bool signature_is_valid(const struct http_req *r, const uint8_t *header,
			       const uint8_t key[SIGN_PUBLIC_LEN])
{
	const struct signed_request request = {
		.account = r->claims.account,
		.device = r->claims.device,
		.challenge = header,
		.method = r->route->method,
		.target = r->target,
		.body = r->body.data,
		.body_len = r->body.len,
	};

	return signed_request_verify(header + CHALLENGE_LEN, &request, key);
}

static void on_signer_loaded(void *arg, const struct auth_get_signer_response *res)
{
	struct http_req *r = arg;
	const char *text = http_header(r, SIGNATURE_HEADER);
	struct buf header = BUF_INIT;

	if (rest_failed(r, res->status))
		return;
	if (!res->has_key)
		http_problem(r, 403, "no-device-key", "The device has no key to sign with",
			     "publish a device list that contains this device first");
	else if (!text)
		send_challenge(r, res->counter, "the " SIGNATURE_HEADER " header is missing");
	else if (!base64url_get(&header, text, strlen(text)) ||
		 header.len != CHALLENGE_LEN + SIGN_LEN)
		rest_bad_request(r, SIGNATURE_HEADER " must be 80 bytes in base64url");
	else if (!challenge_is_fresh(r, header.data, res->counter))
		send_challenge(r, res->counter, "the challenge has expired or has been used");
	else if (!signature_is_valid(r, header.data, res->auth_key))
		http_problem_status(r, ST_SIGNATURE);
	else
		advance_counter(r, res->counter);
	buf_release(&header);
}

static void verify_signature(struct http_req *r)
{
	struct auth_get_signer_request req = { rest_caller(r) };

	rest_call(r, auth_get_signer(&req, on_signer_loaded));
}

bool rest_signed_failed(struct http_req *r, int status)
{
	if (status != ST_CHANGED)
		return rest_failed(r, status);
	verify_signature(r); /* finds that the challenge has been used */
	return true;
}

static void on_device_checked(void *arg, const struct account_get_response *res)
{
	struct http_req *r = arg;

	if (!rest_device_is_active(r, res->status, res->epoch))
		return;
	/* The client determines the cost of parsing a body, so that work must wait for its turn. */
	if (r->length)
		http_schedule_handler(r);
	else
		r->route->handle(r);
}

void rest_authorize(struct http_req *r)
{
	switch (r->route->auth) {
	case HTTP_AUTH_NONE:
	case HTTP_AUTH_TOKEN:
		r->route->handle(r);
		break;
	case HTTP_AUTH_DEVICE:
		rest_check_device(r, on_device_checked);
		break;
	case HTTP_AUTH_SIGNED:
		verify_signature(r);
		break;
	case HTTP_AUTH_AUDITOR:
	case HTTP_AUTH_AUDITOR_OPTIONAL:
		rest_admit_auditor(r);
		break;
	}
}
