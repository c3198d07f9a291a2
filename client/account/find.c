/* quipu_find(): the requests of private contact discovery. discovery.h describes the protocol. */
#include "client/account/account.h"
#include "client/account/discovery.h"

#include <stdio.h>
#include <string.h>

#define ACTION "cannot look up phone numbers"

_Static_assert(QUIPU_FIND_MAX <= DISCOVERY_MAX, "one request must evaluate all numbers");

struct find_op {
	struct runtime_op common;
	struct discovery lookup[QUIPU_FIND_MAX];
	bool searched[QUIPU_FIND_MAX];
	size_t n, current;
	unsigned bits; /* estimate of the bucket prefix length, which the server corrects */
	uint64_t *accounts;
};

static void fail_malformed(struct find_op *op)
{
	runtime_op_fail(&op->common, QUIPU_ERR_SERVER, "find",
			ACTION ": malformed server response");
}

/* Searches the current number's bucket for all numbers that belong in it. */
static bool search_bucket(struct find_op *op, const struct buf *entries)
{
	char bucket[DISCOVERY_BITS_MAX + 1], prefix[DISCOVERY_BITS_MAX + 1];
	size_t i;

	discovery_prefix(&op->lookup[op->current], op->bits, bucket);
	for (i = op->current; i < op->n; i++) {
		discovery_prefix(&op->lookup[i], op->bits, prefix);
		if (op->searched[i] || strcmp(prefix, bucket) != 0)
			continue;
		if (discovery_lookup(&op->lookup[i], entries->data, entries->len,
				     &op->accounts[i]) == ERR_FORMAT ||
		    quipu_is_group(op->accounts[i]))
			return false;
		op->searched[i] = true;
	}
	return true;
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
		runtime_op_succeed(&op->common);
		return;
	}
	discovery_prefix(&op->lookup[op->current], op->bits, prefix);
	snprintf(path, sizeof path, "/v1/discovery/%s", prefix);
	runtime_op_request(&op->common, &(struct runtime_request){ .method = "GET", .path = path },
			   on_bucket);
}

static void on_evaluated(struct runtime_op *common, const struct runtime_response *r)
{
	struct find_op *op = (struct find_op *)common;
	const json_t *elements = json_object_get(r->json, "elements");
	uint8_t element[OPRF_ELEMENT];
	size_t i;

	if (!r->ok) {
		runtime_op_fail_response(common, r, ACTION);
		return;
	}
	for (i = 0; i < op->n; i++) {
		if (!json_get_bytes(json_array_get(elements, i), element, sizeof element) ||
		    discovery_finalize(&op->lookup[i], element, NULL)) {
			fail_malformed(op);
			return;
		}
	}
	op->bits = DISCOVERY_BITS_MIN;
	fetch_next_bucket(op);
}

static void request_evaluation(struct find_op *op, char (*numbers)[QUIPU_NUMBER_SIZE])
{
	struct runtime_request request = { .method = "POST", .path = "/v1/discovery/evaluate" };
	json_t *elements = json_array();
	struct err e;
	size_t i;

	for (i = 0; i < op->n; i++) {
		if (discovery_begin(&op->lookup[i], numbers[i], op->common.q->rand, &e)) {
			json_decref(elements);
			runtime_op_fail_err(&op->common, &e);
			return;
		}
		json_array_append_new(elements, json_bytes(op->lookup[i].element, OPRF_ELEMENT));
	}
	request.json = json_pack("{s:o}", "elements", elements);
	runtime_op_request(&op->common, &request, on_evaluated);
}

int quipu_find(struct quipu *q, const char *const *numbers, size_t n, uint64_t *accounts,
	       struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct find_op),
						     .needs = RUNTIME_ACTIVE };
	char e164[QUIPU_FIND_MAX][QUIPU_NUMBER_SIZE];
	struct quipu_error error;
	struct find_op *op;
	size_t i;

	if (n == 0 || n > QUIPU_FIND_MAX)
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "find",
					 ACTION ": expected 1 to %d numbers, not %zu",
					 QUIPU_FIND_MAX, n);
	for (i = 0; i < n; i++)
		if (quipu_normalize_number(numbers[i], e164[i], &error))
			return runtime_op_reject(user, error.code, error.name, "%s", error.message);
	op = runtime_op_start(q, &type, user);
	if (!op)
		return user->error.code;
	memset(accounts, 0, n * sizeof *accounts);
	op->accounts = accounts;
	op->n = n;
	request_evaluation(op, e164);
	return QUIPU_OK;
}
