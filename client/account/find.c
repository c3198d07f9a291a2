/* quipu_find(): the requests of private contact discovery. discovery.h describes the protocol. */
#include "client/account/account.h"
#include "client/account/key_search.h"

#include <stdio.h>
#include <string.h>

#define ACTION "cannot look up phone numbers"

static_assert(QUIPU_FIND_MAX <= OPRF_BATCH_MAX, "one request must evaluate all numbers");

struct find_op {
	struct search_op base;
	bool searched[QUIPU_FIND_MAX];
	uint64_t claimed[QUIPU_FIND_MAX]; /* the accounts in the directory, which are unproven */
	size_t n, current;
	unsigned bits; /* estimate of the bucket prefix length, which the server corrects */
	uint64_t *accounts;
	uint64_t claimant; /* of find_check_claim(), or 0 */
	bool answered;
};

static void fail_malformed(struct find_op *op)
{
	runtime_op_fail(&op->base.common, QUIPU_ERR_SERVER, "find",
			ACTION ": malformed server response");
}

/* Searches the current number's bucket for all numbers that belong in it. */
static bool search_bucket(struct find_op *op, const struct buf *entries)
{
	char bucket[DISCOVERY_BITS_MAX + 1], prefix[DISCOVERY_BITS_MAX + 1];
	size_t i;

	discovery_prefix(&op->base.discovery.numbers[op->current], op->bits, bucket);
	for (i = op->current; i < op->n; i++) {
		discovery_prefix(&op->base.discovery.numbers[i], op->bits, prefix);
		if (op->searched[i] || strcmp(prefix, bucket) != 0)
			continue;
		if (discovery_lookup(&op->base.discovery.numbers[i], entries->data, entries->len,
				     &op->claimed[i]) == ERR_FORMAT ||
		    quipu_is_group(op->claimed[i]))
			return false;
		/* Asking for the proof would reveal a third party's number to the server. */
		if (op->claimant && op->claimed[i] != op->claimant)
			op->claimed[i] = 0;
		op->searched[i] = true;
	}
	return true;
}

static void prove_next_match(struct find_op *op);

/* A number that the log does not list was hidden or released after its bucket was fetched. */
static void on_match_proven(struct search_op *base, const struct key_log_answer *answer)
{
	struct find_op *op = (struct find_op *)base;
	const struct discovery_number *number = &base->discovery.numbers[op->current];
	const uint8_t *logged = keylog_last_value(&answer->proof);
	uint8_t claimed[SHA256_LEN];

	discovery_log_value(number, op->claimed[op->current], claimed);
	if (keymap_is_empty(logged) || (op->claimant && memcmp(logged, claimed, sizeof claimed))) {
		op->claimed[op->current] = 0;
	} else if (memcmp(logged, claimed, sizeof claimed) != 0) {
		runtime_op_fail(&base->common, QUIPU_ERR_VERIFY, "unproven",
				ACTION
				": the account that the server returned for %s is not the one "
				"in the key log",
				number->e164);
		return;
	}
	if (!op->claimant)
		monitor_on_number_proven(base->common.q, number->tag, op->claimed[op->current],
					 &answer->proof);
	op->current++;
	prove_next_match(op);
}

static void prove_next_match(struct find_op *op)
{
	while (op->current < op->n && !op->claimed[op->current])
		op->current++;
	if (op->current < op->n) {
		search_label(&op->base,
			     keylog_number_label(op->base.discovery.numbers[op->current].tag), 0,
			     on_match_proven);
		return;
	}
	for (size_t i = 0; i < op->n; i++)
		numbers_on_lookup(op->base.common.q, op->base.discovery.numbers[i].e164,
				  op->claimed[i], op->claimant);
	if (op->accounts)
		memcpy(op->accounts, op->claimed, op->n * sizeof *op->accounts);
	op->answered = true;
	runtime_op_succeed(&op->base.common);
}

static void fetch_next_bucket(struct find_op *op);

static void on_bucket(struct runtime_op *common, const struct runtime_response *r)
{
	struct find_op *op = (struct find_op *)common;
	json_int_t bits = json_integer_value(json_object_get(r->json, "bits"));
	const json_t *encoded = json_object_get(r->json, "entries");
	struct buf entries = BUF_INIT;
	/* A response without entries asks for a longer prefix. */
	bool valid = encoded ? bits >= DISCOVERY_BITS_MIN && bits <= op->bits :
			       bits > op->bits && bits <= DISCOVERY_BITS_MAX;

	if (!r->ok) {
		runtime_op_fail_response(common, r, ACTION);
		return;
	}
	op->bits = (unsigned)bits;
	if (valid && (!encoded || (json_get_buf(encoded, &entries) && search_bucket(op, &entries))))
		fetch_next_bucket(op);
	else
		fail_malformed(op);
	buf_release(&entries);
}

static void fetch_next_bucket(struct find_op *op)
{
	char prefix[DISCOVERY_BITS_MAX + 1], path[64];

	while (op->current < op->n && op->searched[op->current])
		op->current++;
	if (op->current == op->n) {
		op->current = 0;
		prove_next_match(op);
		return;
	}
	discovery_prefix(&op->base.discovery.numbers[op->current], op->bits, prefix);
	snprintf(path, sizeof path, "/v1/discovery/%s", prefix);
	runtime_op_request(&op->base.common,
			   &(struct runtime_request){ .method = "GET", .path = path }, on_bucket);
}

static void on_evaluated(struct search_op *base)
{
	struct find_op *op = (struct find_op *)base;

	op->bits = DISCOVERY_BITS_MIN;
	fetch_next_bucket(op);
}

static void start_search(struct find_op *op, char (*e164)[QUIPU_NUMBER_SIZE], size_t n)
{
	struct err e;

	op->n = n;
	op->base.action = ACTION;
	for (size_t i = 0; i < n; i++)
		if (discovery_add(&op->base.discovery, e164[i], op->base.common.q->rand, &e)) {
			runtime_op_fail_err(&op->base.common, &e);
			return;
		}
	search_evaluate_numbers(&op->base, on_evaluated);
}

static void release_check(struct runtime_op *op)
{
	numbers_on_check_ended(op->q, !((struct find_op *)op)->answered);
}

/* The check does not delay a handover. It ends instead, and is repeated later. */
bool find_check_claim(struct quipu *q, const char *e164, uint64_t claimant)
{
	static const struct runtime_op_type type = { .size = sizeof(struct find_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
						     .resume = runtime_op_succeed,
						     .release = release_check };
	struct find_op *op = runtime_op_start(q, &type, NULL);
	char number[1][QUIPU_NUMBER_SIZE];

	if (!op)
		return false;
	op->claimant = claimant;
	snprintf(number[0], sizeof number[0], "%s", e164);
	start_search(op, number, 1);
	return true;
}

int quipu_find(struct quipu *q, const char *const *numbers, size_t n, uint64_t *accounts,
	       struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct find_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE };
	char e164[QUIPU_FIND_MAX][QUIPU_NUMBER_SIZE];
	struct quipu_error error;
	struct find_op *op;
	size_t i;

	if (n == 0 || n > QUIPU_FIND_MAX)
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "find",
					 ACTION ": expected 1 to %d numbers, not %zu",
					 QUIPU_FIND_MAX, n);
	for (i = 0; i < n; i++)
		if (quipu_complete_number(q, numbers[i], e164[i], &error))
			return runtime_op_reject(user, error.code, error.name, "%s", error.message);
	op = runtime_op_start(q, &type, user);
	if (!op)
		return user->error.code;
	memset(accounts, 0, n * sizeof *accounts);
	op->accounts = accounts;
	start_search(op, e164, n);
	return QUIPU_OK;
}
