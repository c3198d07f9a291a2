/* Randomized test of the client engine against a model of two shards that follow "Sending" in
 * docs/reference/protocol.md. Connections drop, acks are lost, sends are rejected or cancelled,
 * destinations are blocked for a while, and the client crashes and loses unsynced writes. Every
 * accepted message must be appended once and in order, no other message at all, and every inbox
 * record must be stored once.
 *
 * `test_chaos SEED` runs one seed and prints statistics. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tests/lib/engine_fixture.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define SHARDS 2
#define DESTINATIONS 6 /* numbered from 10 */
#define DEDUPE_WINDOW 64
#define IN_FLIGHT_MAX (16 * SEND_IN_FLIGHT_MAX) /* allows for retransmissions */
#define MESSAGES 400
#define RECORDS 300
#define STEPS_MAX 200000

static uint64_t selected_seed;

struct dedupe_entry {
	uint64_t seq, lamport;
	uint8_t mid[16];
};

struct dedupe_set {
	struct dedupe_entry window[DEDUPE_WINDOW];
	unsigned n;
	uint64_t floor; /* the last seq evicted from the window */
};

/* One shard: its deduplication windows for the device, and its log. */
struct shard_model {
	/* A destination occupies one lane at most, and the device takes the lowest free one. */
	struct dedupe_set lanes[DESTINATIONS];
	uint64_t clock;
	/* Message numbers. 0 is a void, the placeholder for a rejected send. */
	uint32_t log[2 * MESSAGES];
	unsigned n_log;
};

/* A send that the gateway has received but not yet passed to a shard. */
struct in_flight_send {
	struct wire w;
	uint8_t mid[16], body[4];
};

struct simulation {
	struct engine_fixture d;
	struct in_flight_send *in_flight; /* IN_FLIGHT_MAX entries */
	unsigned n_in_flight;
	struct rand rng;
	struct shard_model shard[SHARDS];
	uint64_t acked_cursor; /* highest inbox number that the device has acknowledged */
	/* The last inbox number, and the last one delivered on this connection. */
	uint64_t inbox_end, delivered_n;
	bool fresh;
	uint32_t last_durable_message; /* highest message number that is durable in the outbox */
	uint32_t stored[2 * MESSAGES]; /* maps the ID of a durable entry to its message number */
	uint8_t destination[MESSAGES + 1]; /* index, by message number */
	bool cancelled[MESSAGES + 1];
	bool blocked[DESTINATIONS];    /* its mailbox is full */
	uint8_t outcome[MESSAGES + 1]; /* stored outcome, by message number */
	uint64_t records;	       /* number of durable inbox records */
	unsigned crashes, disconnects, rejections, voids;
	bool delay_inbox;     /* no inbox records arrive until all messages are queued */
	bool faults_disabled; /* set near the end so that the run can finish */
};

static bool inject_fault(struct simulation *sim, unsigned permille)
{
	return !sim->faults_disabled && rand_permille(&sim->rng, permille);
}

/* ---- server model --------------------------------------------------------- */

static struct dedupe_set *set_of(struct shard_model *m, uint64_t seq)
{
	AN(seq_lane(seq) < DESTINATIONS);
	return &m->lanes[seq_lane(seq)];
}

static struct dedupe_entry *find_in_window(struct shard_model *m, uint64_t seq)
{
	struct dedupe_set *set = set_of(m, seq);

	for (unsigned i = 0; i < set->n; i++)
		if (set->window[i].seq == seq)
			return &set->window[i];
	return NULL;
}

static struct dedupe_entry *append(struct shard_model *m, const struct wire *w)
{
	struct dedupe_set *set = set_of(m, w->u[W_SEQ]);
	struct dedupe_entry *k;
	unsigned i, low = 0;
	uint32_t number = 0;

	if (set->n == DEDUPE_WINDOW) {
		for (i = 1; i < DEDUPE_WINDOW; i++)
			if (set->window[i].seq < set->window[low].seq)
				low = i;
		set->floor = set->window[low].seq;
		set->window[low] = set->window[--set->n];
	}
	k = &set->window[set->n++];
	k->seq = w->u[W_SEQ];
	memcpy(k->mid, w->b[W_MID].p, 16);
	m->clock = (m->clock > w->u[W_SEEN] ? m->clock : w->u[W_SEEN]) + 1;
	k->lamport = m->clock;
	if (w->u[W_CLASS])
		memcpy(&number, w->b[W_BODY].p, sizeof number);
	AN(m->n_log < 2 * MESSAGES);
	m->log[m->n_log++] = number;
	return k;
}

/* Selects the permanently rejected messages by content, so that retries are rejected too. */
static bool is_forbidden(const struct wire *w)
{
	uint32_t number = 0;

	if (w->u[W_CLASS])
		memcpy(&number, w->b[W_BODY].p, sizeof number);
	return number % 41 == 7;
}

static void on_send(struct simulation *sim, const struct wire *w)
{
	struct shard_model *m = &sim->shard[w->u[W_TO] % SHARDS];
	struct dedupe_entry *k = find_in_window(m, w->u[W_SEQ]);
	bool dup = k != NULL;

	/* Temporary and permanent rejections before the send reaches the shard. */
	if (inject_fault(sim, 40)) {
		sim->rejections++;
		gateway_send_error(&sim->d, w, "unavailable", 503, 0);
		return;
	}
	if (is_forbidden(w)) {
		sim->voids++;
		gateway_send_error(&sim->d, w, "forbidden", 403, 0);
		return;
	}
	if (k && memcmp(k->mid, w->b[W_MID].p, 16) != 0) {
		gateway_send_error(&sim->d, w, "seq-conflict", 409, 0);
		return;
	}
	if (!k && w->u[W_SEQ] <= set_of(m, w->u[W_SEQ])->floor) {
		gateway_send_error(&sim->d, w, "settled", 409, 0);
		return;
	}
	if (!k && w->u[W_AFTER] > set_of(m, w->u[W_SEQ])->floor &&
	    !find_in_window(m, w->u[W_AFTER])) {
		gateway_send_error(&sim->d, w, "gap", 409, 0);
		return;
	}
	if (!k && w->u[W_CLASS] && sim->blocked[w->u[W_TO] - 10] && !sim->faults_disabled) {
		gateway_send_error(&sim->d, w, "mailbox-full", 503, 0);
		return;
	}
	if (!k)
		k = append(m, w);
	if (inject_fault(sim, 60)) /* the message is appended, but the ack is lost */
		return;
	sim->d.request_ids[seq_counter(w->u[W_SEQ]) % REQUEST_IDS] = w->u[W_ID];
	gateway_send_ack(&sim->d, w->u[W_SEQ], k->lamport, dup);
}

/* Queues a send. process_in_flight() handles it after a random delay, possibly out of order. */
static void queue_in_flight(struct simulation *sim, const struct wire *w)
{
	struct in_flight_send *f = &sim->in_flight[sim->n_in_flight++];

	AN(sim->n_in_flight <= IN_FLIGHT_MAX);
	f->w = *w;
	memcpy(f->mid, w->b[W_MID].p, 16);
	f->w.b[W_MID].p = f->mid;
	if (w->u[W_CLASS]) {
		memcpy(f->body, w->b[W_BODY].p, 4);
		f->w.b[W_BODY].p = f->body;
	}
}

static void process_in_flight(struct simulation *sim)
{
	while (sim->n_in_flight && !inject_fault(sim, 300)) {
		unsigned i = inject_fault(sim, 100) ?
				     (unsigned)rand_below(&sim->rng, sim->n_in_flight) :
				     0;
		struct in_flight_send f = sim->in_flight[i];

		f.w.b[W_MID].p = f.mid;
		f.w.b[W_BODY].p = f.body;
		sim->n_in_flight--;
		memmove(&sim->in_flight[i], &sim->in_flight[i + 1],
			(sim->n_in_flight - i) * sizeof f);
		for (; i < sim->n_in_flight; i++) {
			sim->in_flight[i].w.b[W_MID].p = sim->in_flight[i].mid;
			sim->in_flight[i].w.b[W_BODY].p = sim->in_flight[i].body;
		}
		on_send(sim, &f.w);
	}
}

/* After a disconnect, some in-flight sends still reach their shards, but no acks are sent. */
static void on_disconnect(struct simulation *sim)
{
	unsigned i;

	for (i = 0; i < sim->n_in_flight; i++) {
		const struct wire *w = &sim->in_flight[i].w;
		struct shard_model *m = &sim->shard[w->u[W_TO] % SHARDS];

		if (!inject_fault(sim, 500) && !is_forbidden(w) &&
		    !find_in_window(m, w->u[W_SEQ]) &&
		    w->u[W_SEQ] > set_of(m, w->u[W_SEQ])->floor &&
		    (w->u[W_AFTER] <= set_of(m, w->u[W_SEQ])->floor ||
		     find_in_window(m, w->u[W_AFTER])))
			append(m, w);
	}
	sim->n_in_flight = 0;
}

static void on_frame(struct simulation *sim, const struct wire *w)
{
	struct wire caught_up;

	switch (w->u[W_T]) {
	case WIRE_HELLO:
		AN(!wire_has(w, W_CURSOR) || w->u[W_CURSOR] >= sim->acked_cursor);
		/* The cursor in a hello is an acknowledgment, so those records must be durable. */
		AN(wire_u(w, W_CURSOR) <= sim->records);
		if (wire_has(w, W_CURSOR))
			sim->acked_cursor = w->u[W_CURSOR];
		sim->delivered_n = sim->acked_cursor;
		/* Sometimes redeliver records that the device already has. */
		if (sim->delivered_n > 3 && inject_fault(sim, 300))
			sim->delivered_n -= 3;
		if (wire_has(w, W_CURSOR))
			gateway_send_welcome(&sim->d, true, NULL, sim->inbox_end);
		else
			gateway_send_welcome(&sim->d, false, "new", sim->acked_cursor);
		wire_start(&caught_up, WIRE_CAUGHT_UP);
		wire_set(&caught_up, W_N, sim->inbox_end);
		gateway_send_frame(&sim->d, &caught_up);
		break;
	case WIRE_SEND:
		queue_in_flight(sim, w);
		break;
	case WIRE_RECV:
		/* The device may acknowledge only durable records. */
		AN(w->u[W_CURSOR] <= sim->records);
		if (w->u[W_CURSOR] > sim->acked_cursor)
			sim->acked_cursor = w->u[W_CURSOR];
		break;
	case WIRE_PING:
		gateway_send_id_frame(&sim->d, WIRE_PONG, w->u[W_ID]);
		break;
	default:
		break;
	}
}

/* ---- device --------------------------------------------------------------- */

/* Called when a store operation becomes durable. Checks that records are stored once, in order. */
static void on_durable(void *arg, const struct store_op *op)
{
	struct simulation *sim = arg;

	if (op->kind == STORE_RECORD) {
		AN(op->record.n == sim->records + 1);
		sim->records++;
	} else if (op->kind == STORE_PUT && op->put.cls) {
		uint32_t number;

		AN(op->put.id < 2 * MESSAGES);
		memcpy(&number, op->put.body.data, sizeof number);
		sim->stored[op->put.id] = number;
		if (number > sim->last_durable_message)
			sim->last_durable_message = number;
	} else if (op->kind == STORE_SETTLE) {
		sim->outcome[sim->stored[op->settle.id]] = (uint8_t)op->settle.outcome;
	}
}

static void compose(struct simulation *sim, uint32_t *next, uint64_t to)
{
	struct delivery_draft d = { .to = to, .cls = 1, .body = next, .body_len = sizeof *next };
	uint64_t id;

	if (*next > MESSAGES)
		return;
	AZ(delivery_send(sim->d.client, &d, &id, NULL));
	AN(id == *next);
	sim->destination[*next] = (uint8_t)(to - 10);
	++*next;
}

/* Cancels the oldest or any unsettled message of a random destination. */
static void cancel_one(struct simulation *sim, uint32_t next)
{
	uint32_t number = inject_fault(sim, 500) ? 1 : 1 + (uint32_t)rand_below(&sim->rng, next);
	uint64_t to = rand_below(&sim->rng, DESTINATIONS);

	while (number < next && (sim->outcome[number] || sim->destination[number] != to))
		number++;
	if (number >= next)
		return;
	sim->cancelled[number] = true;
	delivery_cancel(sim->d.client, 10 + to, number);
}

static void drain_output(struct simulation *sim)
{
	while (delivery_state(sim->d.client) >= DELIVERY_HELLO && device_next_frame(&sim->d)) {
		struct wire w = sim->d.w;

		if (inject_fault(
			    sim,
			    8)) { /* the connection drops, losing this frame and all later ones */
			sim->disconnects++;
			delivery_on_closed(sim->d.client, 0);
			on_disconnect(sim);
			return;
		}
		on_frame(sim, &w);
	}
	if (delivery_wants_close(sim->d.client)) {
		delivery_on_closed(sim->d.client, 0);
		on_disconnect(sim);
	}
}

/* Runs one random step of the simulation. */
static void step(struct simulation *sim, uint32_t *next)
{
	struct delivery_engine *c = sim->d.client;
	unsigned burst;

	if (delivery_wants_dial(c))
		delivery_on_connect(c);
	drain_output(sim);
	process_in_flight(sim);
	if (*next <= MESSAGES && rand_permille(&sim->rng, 400))
		compose(sim, next, 10 + rand_below(&sim->rng, DESTINATIONS));
	if (inject_fault(sim, 40))
		sim->blocked[rand_below(&sim->rng, DESTINATIONS)] = inject_fault(sim, 300);
	if (inject_fault(sim, 50))
		cancel_one(sim, *next);
	/* A burst to one recipient overflows its shard's deduplication window. */
	for (burst = inject_fault(sim, 10) ? 200 : 0; burst; burst--)
		compose(sim, next, 10);
	/* Acknowledging records syncs the store, which could hide a missing sync in the send path.
	 * Half of the seeds therefore receive no records while they send. */
	if (sim->inbox_end < RECORDS && rand_permille(&sim->rng, 300) &&
	    (!sim->delay_inbox || *next > MESSAGES))
		sim->inbox_end++;
	while (delivery_state(c) == DELIVERY_LIVE && sim->delivered_n < sim->inbox_end &&
	       sim->delivered_n < sim->acked_cursor + 8) {
		sim->delivered_n++;
		gateway_send_deliver(&sim->d, sim->delivered_n, 3 * sim->delivered_n);
	}
	drain_output(sim);
	if (inject_fault(sim, 6)) {
		sim->crashes++;
		on_disconnect(sim);
		device_crash(&sim->d, rand_below(&sim->rng, sim->d.mem.n_pending + 1));
		/* Compose the messages that were lost in the crash again. */
		*next = sim->last_durable_message + 1;
		c = sim->d.client;
	} else if (inject_fault(sim, 6) && delivery_has_connection(c)) {
		sim->disconnects++;
		delivery_on_closed(c, inject_fault(sim, 500) ? 1001 : 0);
		on_disconnect(sim);
	}
	AN(delivery_state(c) != DELIVERY_STOPPED);
	if (rand_permille(&sim->rng, 300) || sim->faults_disabled) {
		uint64_t at = delivery_deadline_us(c);

		/* While sends are in flight, usually advance too little for them to time out. */
		if (sim->n_in_flight && at > sim->d.now_us + 1000000 && !inject_fault(sim, 5))
			at = sim->d.now_us + 1000000;
		if (at != UINT64_MAX && at > sim->d.now_us)
			sim->d.now_us = at;
		delivery_tick(c);
	}
	sim->d.n_events = 0;
}

/* Checks that each message was appended once, in sending order per destination. */
static void check_final_state(const struct simulation *sim)
{
	bool seen[MESSAGES + 1] = { false };
	unsigned i, k;

	for (k = 0; k < SHARDS; k++) {
		uint32_t last[DESTINATIONS] = { 0 };

		for (i = 0; i < sim->shard[k].n_log; i++) {
			uint32_t number = sim->shard[k].log[i];

			if (number == 0)
				continue;
			AN(number <= MESSAGES && !seen[number]);
			AN(number > last[sim->destination[number]]);
			AN(sim->outcome[number] == CLIENT_ACKED);
			seen[number] = true;
			last[sim->destination[number]] = number;
		}
	}
	/* Each message was either appended, or forbidden or cancelled and reported as rejected. */
	for (i = 1; i <= MESSAGES; i++)
		AN(seen[i] ||
		   (sim->outcome[i] == CLIENT_REJECTED && (i % 41 == 7 || sim->cancelled[i])));
	AN(sim->records == RECORDS && sim->acked_cursor == RECORDS);
}

static void run_seed(uint64_t seed, bool verbose)
{
	struct simulation *sim = xcalloc(1, sizeof *sim);
	uint32_t next = 1;
	unsigned steps = 0;

	sim->in_flight = xcalloc(IN_FLIGHT_MAX + 1, sizeof *sim->in_flight);
	rand_seeded(&sim->rng, seed * 2 + 1);
	engine_fixture_init(&sim->d, seed);
	sim->d.mem.durable = on_durable;
	sim->d.mem.arg = sim;
	device_open(&sim->d);
	sim->delay_inbox = seed & 1;
	while (next <= MESSAGES || delivery_outbox_len(sim->d.client) ||
	       sim->acked_cursor < RECORDS) {
		if (steps++ > STEPS_MAX) {
			fprintf(stderr,
				"seed %" PRIu64 " does not finish: %s, next %u, unsettled "
				"%zu, acknowledged %" PRIu64 ", stored %" PRIu64 "\n",
				seed, delivery_state_name(delivery_state(sim->d.client)), next,
				delivery_outbox_len(sim->d.client), sim->acked_cursor,
				sim->records);
			WRONG("step limit exceeded");
		}
		sim->faults_disabled = steps > 3000;
		step(sim, &next);
	}
	AZ(sim->d.mem.store.ops->sync(&sim->d.mem.store, NULL));
	check_final_state(sim);
	if (verbose)
		printf("seed %" PRIu64 ": %u steps, %u crashes, %u disconnects, %u rejections, "
		       "%u voids\n",
		       seed, steps, sim->crashes, sim->disconnects, sim->rejections, sim->voids);
	engine_fixture_release(&sim->d);
	free(sim->in_flight);
	free(sim);
}

static void no_message_is_lost_duplicated_or_reordered(void **state)
{
	uint64_t seed;

	(void)state;
	if (selected_seed) {
		run_seed(selected_seed, true);
		return;
	}
	for (seed = 1; seed <= 200; seed++) {
		/* Print the seed first, because a failed assertion aborts the process. */
		fprintf(stderr, "\rseed %" PRIu64 " ", seed);
		run_seed(seed, false);
	}
	fputs("\n", stderr);
}

int main(int argc, char **argv)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(no_message_is_lost_duplicated_or_reordered),
	};

	if (argc > 1)
		selected_seed = strtoull(argv[1], NULL, 10);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
