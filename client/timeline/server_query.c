/* quipu_get_server_messages(): pages backwards through the server's inbox. A ciphertext can be
 * decrypted only once, so the content of a record comes from the local history. */
#include "client/timeline/exchange/receive.h"
#include "client/timeline/model/message.h"
#include "client/timeline/model/state.h"

#include <stdlib.h>

#define LIMIT_DEFAULT 50
#define LIMIT_MAX 100000
#define FETCH_RECORDS 200

struct server_query {
	struct runtime_op op;
	struct quipu_query query;
	struct quipu_page **out, *page;
	struct buf items; /* struct quipu_message */
	uint64_t before;  /* the records from this inbox number on are done; 0 before the start */
	bool fetching, complete;
};

static void add_record(struct server_query *s, const struct client_record *r)
{
	struct quipu *q = s->op.q;
	struct quipu_message m;
	struct msgrow row, stored;

	if (r->flags & CLIENT_RECORD_GONE || r->from == q->account ||
	    !receive_describe(q, r, &row) ||
	    (s->query.conversation && row.conversation != s->query.conversation) ||
	    (row.lane != LANE_VISIBLE && !(s->query.flags & QUIPU_QUERY_CONTROL)))
		return;
	if (msgrow_find(q, row.author, row.mid, &stored) && stored.lane != LANE_HIDDEN &&
	    (!stored.expires_ms || stored.expires_ms > clock_wall_ms(q->clock))) {
		message_fill(q, s->page, &stored, &m);
		m.inbox_number = r->n;
	} else {
		message_fill_metadata(q, &row, &m);
	}
	buf_put(&s->items, &m, sizeof m);
	s->page->n++;
}

static void on_page(struct server_query *s, const struct delivery_event *ev)
{
	uint64_t before = s->before;
	size_t i;

	if (ev->reason) {
		runtime_op_fail(&s->op, QUIPU_ERR_SERVER, ev->reason,
				"cannot fetch history from the server: %s", ev->reason);
		return;
	}
	for (i = 0; i < ev->n_records && s->page->n < s->query.limit; i++) {
		/* Take the newest first, whichever way the page is sorted. */
		bool ascending = ev->records[0].n < ev->records[ev->n_records - 1].n;
		const struct client_record *r = &ev->records[ascending ? ev->n_records - 1 - i : i];

		if (r->n >= s->before)
			continue;
		s->before = r->n;
		add_record(s, r);
	}
	s->fetching = false;
	s->complete = ev->complete || s->page->n == s->query.limit || s->before <= 1 ||
		      s->before == before;
	runtime_wake(s->op.q);
}

static void on_delivery(struct runtime_op *op, const struct delivery_event *ev)
{
	struct server_query *s = (struct server_query *)op;

	if (ev->type == DELIVERY_EV_PAGE && s->fetching)
		on_page(s, ev);
	else if (ev->type == DELIVERY_EV_STATE && ev->state != DELIVERY_LIVE)
		s->fetching = false; /* a disconnect loses the response */
}

static int compare_messages(const void *a, const void *b)
{
	const struct quipu_message *x = a, *y = b;

	if (x->lamport != y->lamport)
		return x->lamport < y->lamport ? -1 : 1;
	if (x->author != y->author)
		return x->author < y->author ? -1 : 1;
	return x->inbox_number < y->inbox_number ? -1 : x->inbox_number > y->inbox_number;
}

static void finish(struct server_query *s)
{
	if (s->page->n) {
		qsort(s->items.data, s->page->n, sizeof *s->page->items, compare_messages);
		s->page->items = memcpy(result_alloc(s->page, s->items.len), s->items.data,
					s->items.len);
	}
	*s->out = s->page;
	s->page = NULL;
	runtime_op_succeed(&s->op);
}

static void poll_query(struct runtime_op *op)
{
	struct server_query *s = (struct server_query *)op;
	struct err e;

	if (!s->complete && (s->fetching || !runtime_caught_up(op->q)))
		return;
	if (!s->complete && !s->before)
		s->before = delivery_inbox_end(op->q->engine) + 1;
	if (s->complete || s->before == 1)
		finish(s);
	else if (delivery_fetch(op->q->engine, 0, s->before, FETCH_RECORDS, &e))
		runtime_op_fail_err(op, &e);
	else
		s->fetching = true;
	runtime_wake(op->q); /* the engine's output has already been written in this round */
}

static void release(struct runtime_op *op)
{
	struct server_query *s = (struct server_query *)op;

	op->q->timeline->querying_server = false;
	quipu_free(s->page);
	buf_release(&s->items);
}

int quipu_get_server_messages(struct quipu *q, const struct quipu_query *query,
			      struct quipu_page **page, struct quipu_op *op)
{
	static const struct runtime_op_type type = { .size = sizeof(struct server_query),
						     .needs = RUNTIME_CONNECT,
						     .on_delivery = on_delivery,
						     .poll = poll_query,
						     .release = release };
	struct server_query *s;

	*page = NULL;
	if (query->limit > LIMIT_MAX)
		return runtime_op_reject(
			op, QUIPU_ERR_INVALID, "invalid",
			"cannot fetch %u messages from the server: the limit is %d", query->limit,
			LIMIT_MAX);
	/* The engine does not say which request a page answers. */
	if (q->timeline->querying_server)
		return runtime_op_reject(
			op, QUIPU_ERR_BUSY, "busy",
			"cannot fetch history from the server: another such request "
			"is in progress");
	s = runtime_op_start(q, &type, op);
	if (!s)
		return op->error.code;
	q->timeline->querying_server = true;
	s->query = (struct quipu_query){ .conversation = query->conversation,
					 .limit = query->limit ? query->limit : LIMIT_DEFAULT,
					 .flags = query->flags };
	s->out = page;
	s->page = result_new(sizeof *s->page);
	return QUIPU_OK;
}
