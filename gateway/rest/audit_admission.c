/* Authenticates and limits the requests to the audit routes.
 *
 * A request with an auditor credential is charged to that auditor's read rate, even on a public
 * route, and is exempt from the limits on addresses. At the limit it is delayed instead of
 * rejected, so that a replay proceeds at an even pace.
 *
 * An anonymous request is limited per address, and also per gateway, because one client can have
 * many addresses. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/crypto/hash.h"
#include "gateway/rest/audit_admission.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define PACE_MAX_MS 5000      /* longest delay before a request is rejected */
#define OPEN_REQUESTS_MAX 128 /* of one auditor */
/* How many of them have a turn to read. A read is charged only when it completes, so all that have
 * a turn start together when the rate allows one, and delay the sends on those shards together. */
#define READS_MAX 4
#define RETRY_MS 1000
#define TITLE_REJECTED "The auditor credential was rejected"
#define SURVEY_MS_PER_SHARD 2 /* anonymous surveys cause at most 500 queries per second */

struct audit_reader {
	struct auditor_check check;
	struct audit_queue *queue; /* NULL unless the request has a valid credential */
	struct list link;
	bool has_turn;
	uint64_t paced_since_ms;
	void (*resume)(struct http_req *r); /* runs when the rate limit allows it */
};

const char *rest_auditor_name(struct http_req *r)
{
	const struct audit_reader *reader = HTTP_STATE(r, audit_reader);

	return reader->queue ? reader->check.auditor.name : NULL;
}

static bool limit_anonymous(struct http_req *r, const struct rate_limit *per_address,
			    const struct rate_limit *per_gateway)
{
	uint8_t address[8];

	return !http_address(r, address) || (rest_limit(r, per_address, address, sizeof address) &&
					     rest_limit(r, per_gateway, "", 1));
}

bool rest_audit_limit_survey(struct http_req *r)
{
	static const struct rate_limit per_address = { "audit-trust", 10, 6000 };
	const struct audit_reader *reader = HTTP_STATE(r, audit_reader);
	uint64_t shards = shard_client_shard_count(r->env->router->shards);
	const struct rate_limit per_gateway = { "audit-trust-total", 20,
						shards * SURVEY_MS_PER_SHARD };

	return reader->queue || limit_anonymous(r, &per_address, &per_gateway);
}

/* ---- Pacing ------------------------------------------------------------------------------ */

/* The open requests of one auditor. */
struct audit_queue {
	unsigned open, reading;
	struct list waiting; /* of struct audit_reader, oldest first */
};

static void resume_when_allowed(struct http_req *r);

/* Leaves the queue, or passes the request's turn to the next one in it. */
static void end_turn(struct audit_reader *reader)
{
	struct audit_reader *next;

	list_remove(&reader->link);
	if (!reader->has_turn)
		return;
	reader->has_turn = false;
	if (list_empty(&reader->queue->waiting)) {
		reader->queue->reading--;
		return;
	}
	next = container_of(list_pop(&reader->queue->waiting), struct audit_reader, link);
	next->has_turn = true;
	http_set_timer(next->check.arg, 0, resume_when_allowed);
}

void rest_audit_charge(struct http_req *r, size_t bytes)
{
	struct audit_reader *reader = HTTP_STATE(r, audit_reader);

	if (!reader->queue)
		return;
	auditor_read_charge(r->env->auditors, &reader->check.auditor, bytes);
	end_turn(reader);
}

/* Also runs when the request has waited too long for its turn. */
static void resume_when_allowed(struct http_req *r)
{
	struct audit_reader *reader = HTTP_STATE(r, audit_reader);
	uint64_t wait_ms = auditor_read_wait_ms(r->env->auditors, &reader->check.auditor);

	if (reader->has_turn && !wait_ms) {
		reader->resume(r);
	} else if (!reader->has_turn || r->env->io->draining ||
		   http_now_ms(r) + wait_ms > reader->paced_since_ms + PACE_MAX_MS) {
		end_turn(reader);
		http_rate_limited(r, "audit-reads", wait_ms ? wait_ms : RETRY_MS);
	} else {
		http_set_timer(r, wait_ms, resume_when_allowed);
	}
}

void rest_audit_pace(struct http_req *r, void (*next)(struct http_req *r))
{
	struct audit_reader *reader = HTTP_STATE(r, audit_reader);

	reader->resume = next;
	reader->paced_since_ms = http_now_ms(r);
	if (reader->queue->reading == READS_MAX) {
		list_append(&reader->queue->waiting, &reader->link);
		http_set_timer(r, PACE_MAX_MS, resume_when_allowed);
		return;
	}
	reader->queue->reading++;
	reader->has_turn = true;
	resume_when_allowed(r);
}

static uint64_t queue_key(const struct audit_reader *reader)
{
	const char *name = reader->check.auditor.name;

	return xxh3(name, strlen(name)) | 1;
}

/* Returns the number of the auditor's open requests, including this one. */
static unsigned join_queue(struct http_req *r)
{
	struct audit_reader *reader = HTTP_STATE(r, audit_reader);

	reader->queue = map_get(r->context, queue_key(reader));
	if (!reader->queue) {
		reader->queue = xcalloc(1, sizeof *reader->queue);
		list_init(&reader->queue->waiting);
		map_put(r->context, queue_key(reader), reader->queue);
	}
	list_init(&reader->link);
	return ++reader->queue->open;
}

static void leave_queue(struct http_req *r)
{
	struct audit_reader *reader = HTTP_STATE(r, audit_reader);

	/* A read that failed or was abandoned still has its turn, and may have loaded a shard. */
	if (reader->has_turn)
		rest_audit_charge(r, 0);
	list_remove(&reader->link);
	if (!--reader->queue->open)
		free(map_del(r->context, queue_key(reader)));
}

/* ---- Admission --------------------------------------------------------------------------- */

static void on_checked(struct auditor_check *check, enum auditor_verdict verdict)
{
	struct http_req *r = check->arg;

	if (verdict == AUDITOR_DENIED)
		http_auth_failed(
			r, TITLE_REJECTED,
			"it is unknown, revoked or expired, or the cluster has been restored "
			"from a backup; ask the operator for a new one");
	else if (verdict == AUDITOR_UNAVAILABLE)
		http_problem_call(r, ERR_UNAVAILABLE);
	else if (join_queue(r) > OPEN_REQUESTS_MAX)
		http_rate_limited(r, "open-requests", RETRY_MS);
	else
		rest_audit_pace(r, r->route->handle);
}

/* `encoded` is the base64 of NAME:SECRET (RFC 7617). */
static void authenticate(struct http_req *r, const char *encoded)
{
	struct auditor_check *check = &HTTP_STATE(r, audit_reader)->check;
	struct buf text = BUF_INIT;
	const uint8_t *colon = NULL;

	if (base64_get(&text, encoded, strlen(encoded)) && text.len)
		colon = memchr(text.data, ':', text.len);
	if (!colon) {
		http_auth_failed(r, TITLE_REJECTED, "it is not the base64 of NAME:SECRET");
	} else {
		size_t name_len = (size_t)(colon - text.data);

		auditor_init(&check->auditor, text.data, name_len, colon + 1,
			     text.len - name_len - 1);
		check->cb = on_checked;
		check->arg = r;
		if (auditor_check(r->env->auditors, check) == AUDITOR_ALLOWED)
			on_checked(check, AUDITOR_ALLOWED);
	}
	if (text.len)
		explicit_bzero(text.data, text.len);
	buf_release(&text);
}

static void release_reader(struct http_req *r)
{
	struct audit_reader *reader = HTTP_STATE(r, audit_reader);

	if (reader->queue)
		leave_queue(r);
	auditor_check_cancel(&reader->check);
}

void rest_admit_auditor(struct http_req *r)
{
	static const struct rate_limit per_address = { "audit", 500, 20 };
	static const struct rate_limit per_gateway = { "audit-total", 2000, 1 };
	const char *authorization = http_header(r, "Authorization");
	bool has_credential = authorization && strncasecmp(authorization, "Basic ", 6) == 0;

	if (!has_credential && r->route->auth == HTTP_AUTH_AUDITOR) {
		http_problem(r, 401, "token-missing", "The auditor credential is missing",
			     "the request needs an auditor credential, with Basic authentication");
		return;
	}
	http_add_cleanup(r, release_reader);
	if (has_credential)
		authenticate(r, authorization + 6);
	else if (limit_anonymous(r, &per_address, &per_gateway))
		r->route->handle(r);
}
