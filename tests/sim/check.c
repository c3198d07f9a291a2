/* Records every direct message independently of the product, and checks each ack, delivery,
 * history page and linearizable read against that record as it occurs. */
#include "tests/sim/run.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "tests/lib/operation.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

void check_init(struct check *c, struct run *r)
{
	memset(c, 0, sizeof *c);
	c->run = r;
	map_init(&c->sends);
}

void check_release(struct check *c)
{
	unsigned i;

	MAP_FOREACH(slot, &c->sends)
		free(slot->val);
	map_release(&c->sends);
	for (i = 0; i < ACCOUNTS_MAX; i++)
		free(c->numbers[i]);
}

#define DELIVERY_REDACTED 16u /* delivery flag: the record's payload was deleted */

static uint64_t max_u64(uint64_t a, uint64_t b)
{
	return a > b ? a : b;
}

/* Looks up a message by ID. Fails the run and returns NULL if no such message was sent. */
static struct sent_message *find_message(struct check *c, const uint8_t mid[16], const char *where)
{
	struct sent_message *s = map_get(&c->sends, get_u64(mid));

	if (s && !memcmp(s->mid, mid, 16))
		return s;
	run_fail(c->run, "%s refers to a message that was never sent", where);
	return NULL;
}

/* ---- sends -------------------------------------------------------------------------- */

struct sent_message *check_compose(struct check *c, struct device *d, uint64_t to, uint8_t cls,
				   uint32_t len, struct buf *body)
{
	struct sent_message *s = xcalloc(1, sizeof *s);
	uint64_t x;

	s->number = ++c->n_sends;
	s->from = d->account;
	s->device = d->device;
	s->to = to;
	s->to_unknown = account_index(c->run, to) < 0;
	s->cls = cls;
	s->seen_lamport = d->seen_lamport;
	put_u64(s->mid, s->number);
	x = s->number * 0x9e3779b97f4a7c15ull;
	put_u64(s->mid + 8, x ^ c->run->p.cluster.seed);
	while (body->len < len) {
		x = x * 6364136223846793005ull + 1442695040888963407ull;
		buf_u64(body, x);
	}
	body->len = len;
	s->body_len = len;
	s->body_hash = xxh3(body->data, len);
	AZ(map_put(&c->sends, s->number, s));
	return s;
}

void check_composed(struct check *c, struct sent_message *s, uint64_t id)
{
	s->id = id;
	sim_trace(&c->run->cluster.sim, "send %" PRIu64 " entry %" PRIu64, s->number, id);
}

void check_settled(struct check *c, struct device *d, const struct client_settled *st)
{
	struct sent_message *s = find_message(c, st->mid, "a response");
	struct run *r = c->run;

	if (!s)
		return;
	sim_trace(&r->cluster.sim,
		  "settled %" PRIu64 " %s lamport %" PRIu64 " shard %u offset %" PRIu64 "%s %s",
		  s->number, st->outcome == CLIENT_ACKED ? "acked" : "rejected", st->lamport,
		  st->shard, st->offset, st->dup ? " dup" : "", st->problem ? st->problem : "");
	c->resolved_dup += st->dup;
	if (s->id != st->id || s->seq != st->seq || s->to != st->to || s->from != d->account ||
	    s->device != d->device)
		run_fail(r, "the response to message %" PRIu64 " does not match it", s->number);
	if (st->outcome == CLIENT_REJECTED) {
		if (s->state == SEND_ACKED)
			run_fail(r, "message %" PRIu64 " was acked and then rejected: %s",
				 s->number, st->problem);
		if (!s->to_unknown && !(r->erased && s->to == r->erased))
			run_fail(r, "message %" PRIu64 " was rejected: %s", s->number,
				 st->problem ? st->problem : "?");
		if (s->state == SEND_PENDING)
			c->refused++;
		s->state = SEND_REJECTED;
		return;
	}
	d->seen_lamport = max_u64(d->seen_lamport, st->lamport);
	if (s->to_unknown || s->state == SEND_REJECTED) {
		run_fail(r, "message %" PRIu64 " was acked but should be rejected", s->number);
		return;
	}
	if (s->state == SEND_ACKED) {
		/* The device lost the first ack in a crash and sent the message again. */
		if (s->lamport != st->lamport || s->offset != st->offset || s->shard != st->shard)
			run_fail(r, "message %" PRIu64 " was acked at two positions", s->number);
		return;
	}
	s->state = SEND_ACKED;
	s->lamport = st->lamport;
	s->offset = st->offset;
	s->shard = st->shard;
	c->acked++;
	c->acked_to[account_index(r, s->to)]++;
	if (s->lamport <= s->seen_lamport) {
		c->reordered++;
		run_fail(r,
			 "message %" PRIu64 " has timestamp %" PRIu64
			 ", but its sender had seen %" PRIu64,
			 s->number, s->lamport, s->seen_lamport);
	}
}

/* ---- deliveries ------------------------------------------------------------------------ */

static struct delivery *delivery_at(struct device *d, uint64_t n)
{
	if (n >= d->inbox_cap) {
		size_t cap = n + 1 > 2 * d->inbox_cap ? n + 1 : 2 * d->inbox_cap;

		d->inbox = xrealloc(d->inbox, cap * sizeof *d->inbox);
		memset(d->inbox + d->inbox_cap, 0, (cap - d->inbox_cap) * sizeof *d->inbox);
		d->inbox_cap = cap;
	}
	return &d->inbox[n];
}

/* Checks that an inbox number always refers to the same message, on all devices. */
static void check_inbox_number(struct check *c, unsigned account_i, uint64_t n,
			       const struct sent_message *s)
{
	size_t cap = c->numbers_cap[account_i];
	uint64_t *v;

	if (n >= cap) {
		size_t new_cap = n + 1 > 2 * cap ? n + 1 : 2 * cap;

		c->numbers[account_i] = xrealloc(c->numbers[account_i], new_cap * sizeof(uint64_t));
		memset(c->numbers[account_i] + cap, 0, (new_cap - cap) * sizeof(uint64_t));
		c->numbers_cap[account_i] = new_cap;
	}
	v = &c->numbers[account_i][n];
	if (*v && *v != s->number)
		run_fail(c->run,
			 "inbox number %" PRIu64 " of account %u has messages %" PRIu64
			 " and %" PRIu64,
			 n, account_i, *v, s->number);
	*v = s->number;
}

void check_page(struct check *c, struct device *d, const struct delivery_event *ev)
{
	size_t i;

	c->pages += ev->n_records != 0;
	for (i = 0; i < ev->n_records; i++) {
		const struct client_record *rec = &ev->records[i];
		struct sent_message *s = find_message(c, rec->mid, "a page");

		if (!s)
			return;
		check_inbox_number(c, d->account_i, rec->n, s);
		if (i && rec->n != rec[-1].n + 1 && rec->n + 1 != rec[-1].n)
			run_fail(c->run, "a page has inbox number %" PRIu64 " after %" PRIu64,
				 rec->n, rec[-1].n);
		if (!(rec->flags & DELIVERY_REDACTED) &&
		    xxh3(rec->body.data, rec->body.len) != s->body_hash)
			run_fail(c->run, "message %" PRIu64 " has a different body in a page",
				 s->number);
		d->seen_lamport = max_u64(d->seen_lamport, rec->lamport);
	}
}

/* Returns true if a replica has redacted inbox number n of the device's account. history.c
 * checks that the redaction was permitted. */
static bool was_redacted(struct run *r, struct device *d, uint64_t n)
{
	const struct record_info *k = history_find_deleted(r, d->account, n);

	return k && k->redacted_later;
}

void check_gap(struct check *c, struct device *d, uint64_t from, uint64_t to)
{
	uint64_t n;

	c->gaps++;
	sim_trace(&c->run->cluster.sim, "device %u.%u receives gap %" PRIu64 "..%" PRIu64,
		  d->account_i, d->number, from, to);
	if (from != d->last_n + 1 || to < from)
		run_fail(c->run,
			 "device %u.%u received a gap from %" PRIu64 " to %" PRIu64
			 " after %" PRIu64,
			 d->account_i, d->number, from, to, d->last_n);
	history_check_gap(c->run, d, from, to);
	for (n = from; n <= to; n++)
		delivery_at(d, n)->gap = true;
	d->last_n = to;
}

static bool same_delivery(const struct delivery *a, const struct delivery *b)
{
	return !memcmp(a->mid, b->mid, 16) && a->lamport == b->lamport && a->from == b->from &&
	       a->seq == b->seq && a->body_hash == b->body_hash;
}

void check_record(struct check *c, struct device *d, const struct client_record *rec)
{
	struct run *r = c->run;
	struct sent_message *s = find_message(c, rec->mid, "a delivery");
	struct delivery current = { .lamport = rec->lamport, .from = rec->from, .seq = rec->seq },
			*previous;

	if (!s)
		return;
	sim_trace(&r->cluster.sim,
		  "device %u.%u receives inbox number %" PRIu64 ": message %" PRIu64, d->account_i,
		  d->number, rec->n, s->number);
	c->delivered++;
	check_inbox_number(c, d->account_i, rec->n, s);
	memcpy(current.mid, rec->mid, 16);
	/* A redacted record has no body to compare. */
	current.body_hash = rec->flags & DELIVERY_REDACTED ? s->body_hash :
							     xxh3(rec->body.data, rec->body.len);
	if (rec->flags & DELIVERY_REDACTED && !was_redacted(r, d, rec->n))
		run_fail(r,
			 "device %u.%u received inbox number %" PRIu64
			 " without a body, but it was not redacted",
			 d->account_i, d->number, rec->n);
	if (rec->n != d->last_n + 1) {
		c->reordered++;
		run_fail(r, "device %u.%u received inbox number %" PRIu64 " after %" PRIu64,
			 d->account_i, d->number, rec->n, d->last_n);
	}
	d->last_n = rec->n;
	d->seen_lamport = max_u64(d->seen_lamport, rec->lamport);
	previous = delivery_at(d, rec->n);
	if (previous->from && !previous->gap && !same_delivery(previous, &current)) {
		run_fail(r, "device %u.%u received two versions of inbox number %" PRIu64,
			 d->account_i, d->number, rec->n);
	}
	*previous = current;
	if (rec->from != s->from || rec->device != s->device || rec->seq != s->seq ||
	    rec->cls != s->cls || current.body_hash != s->body_hash ||
	    (s->to != d->account && s->from != d->account))
		run_fail(r, "device %u.%u: inbox number %" PRIu64 " differs from the sent message",
			 d->account_i, d->number, rec->n);
	if (!s->durable)
		run_fail(r, "message %" PRIu64 " was sent before it was durable on its device",
			 s->number);
}

void check_durable(struct device *d, const struct store_op *op)
{
	struct check *c = &d->run->check;
	struct sent_message *s;

	switch (op->kind) {
	case STORE_PUT:
		s = find_message(c, op->put.mid, "an outbox entry");
		if (!s)
			break;
		if (s->seq && s->seq != op->put.seq)
			run_fail(d->run, "message %" PRIu64 " has two sequence numbers", s->number);
		s->seq = op->put.seq;
		s->durable = true;
		break;
	case STORE_SETTLE:
		d->seen_durable = max_u64(d->seen_durable, op->settle.lamport);
		break;
	case STORE_RECORD:
		d->seen_durable = max_u64(d->seen_durable, op->record.lamport);
		break;
	default:
		break;
	}
}

void check_crashed(struct check *c, struct device *d)
{
	MAP_FOREACH(slot, &c->sends) {
		struct sent_message *s = slot->val;

		if (s->from == d->account && s->device == d->device && s->state == SEND_PENDING &&
		    !s->durable)
			s->state = SEND_ABANDONED;
	}
}

/* ---- linearizable reads ------------------------------------------------------------------ */

#define QUIET_CALLS_MAX 16 /* open in a router; see check_read() */

static void on_read(struct router_call *call, int status, const struct fsm_result *result)
{
	const struct account_get_response res = account_get_decode(status, result);
	struct run *r = call->arg;
	unsigned i = (unsigned)call->priv[1] % ACCOUNTS_MAX;
	unsigned k = (unsigned)call->priv[1] / ACCOUNTS_MAX;
	uint64_t min_end = call->priv[0];
	bool is_erased = r->erased && call->id == r->erased;

	if (!status) {
		struct device *d = r->devices[i][k];

		r->check.reads_done++;
		if (is_erased && (res.status == ST_NOT_FOUND || res.status == ST_DEVICE_REMOVED)) {
			router_free(call->router, call);
			return;
		}
		if (call->priv[4])
			run_fail(r, "a read returned an erased account");
		else if (res.status || res.inbox_end < min_end)
			run_fail(r,
				 "a read of account %u through node %" PRIu64
				 " expected an inbox end of at least %" PRIu64
				 " but returned %" PRIu64 " (status %d)",
				 i, call->priv[2], min_end, res.inbox_end, res.status);
		else if (res.cursor < call->priv[3])
			run_fail(r,
				 "a read of device %u.%u through node %" PRIu64
				 " returned cursor %" PRIu64
				 ", but an earlier read returned %" PRIu64,
				 i, k + 1, call->priv[2], res.cursor, call->priv[3]);
		r->check.read_end[i] = max_u64(r->check.read_end[i], res.inbox_end);
		if (d)
			d->cursor_read = max_u64(d->cursor_read, res.cursor);
	} else {
		r->coverage.seen[COVER_READ_FAILED]++;
	}
	router_free(call->router, call);
}

void check_read(struct run *r, unsigned node, unsigned account_i)
{
	struct sim_node *sn = &r->cluster.nodes[node];
	struct router_call *call;
	struct account_get_request req = { 0 };
	struct device *d;
	unsigned k = 0;

	/* A leader change can trigger a read before all accounts exist. */
	if (!sn->node || sn->stopping || account_i >= r->n_created)
		return;
	/* Reads arrive at a fixed rate, which can exceed what a small or stalling gateway loop
	 * serves. That overload is a fault, so it must end with the others. */
	if (r->quiet && sn->route.n_open >= QUIET_CALLS_MAX)
		return;
	call = router_alloc(&sn->route);
	if (!call)
		return;
	r->check.reads++;
	/* The account that will be erased has no devices. */
	if (r->p.devices[account_i])
		k = (unsigned)rand_below(&r->rand, r->p.devices[account_i]);
	d = r->devices[account_i][k];
	call->id = req.account = r->ids[account_i];
	req.device = d ? d->device : 0;
	call->cb = on_read;
	call->arg = r;
	/* For on_read(): the minimum inbox end, the account and device, the node, the minimum
	 * cursor, and whether the account was already erased. */
	call->priv[0] = max_u64(r->check.acked_to[account_i], r->check.read_end[account_i]);
	call->priv[1] = account_i + k * ACCOUNTS_MAX;
	call->priv[2] = node;
	call->priv[3] = d ? d->cursor_read : 0;
	call->priv[4] = r->erasure_acked && call->id == r->erased;
	AZ(router_start(&sn->route, call, account_get(&req, NULL)));
	sim_cluster_poll(&r->cluster, node);
}
