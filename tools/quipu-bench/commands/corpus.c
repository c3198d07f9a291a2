/* `quipu-bench corpus`: sends a corpus of messages through the cluster and verifies the
 * delivery guarantees.
 *
 * Each user is an account with one connected device, and sends its messages in corpus order.
 * Messages are verified twice: on live delivery, and by reading each inbox from the start.
 * Every message must appear exactly once, unchanged and in its sender's order, with dense inbox
 * numbers and increasing Lamport timestamps.
 *
 * tools/dev/corpus can kill nodes during the run. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tools/quipu-bench/bench.h"
#include "tools/quipu-bench/traffic.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define LIVE_MS 120000
#define SYNC_ID (1ull << 52) /* base of sync request IDs, above all send IDs */
#define SYNC_MS 3000	     /* timeout after which a page is requested again */
#define PAGE_ITEMS 500
#define N_MESSAGES 55835 /* generated if there is no corpus file */
#define IN_FLIGHT_DEFAULT 1024

struct message_state {
	uint64_t start_us, seen, lamport, stamp, n, delivered_lamport;
	bool sent, acked, delivered, read;
};

struct participant {
	struct fleet_device device;
	uint32_t next; /* index + 1 of the next message to send, or 0 */
	bool ready;    /* linked into the run's `ready` list */
	struct list link;
	uint64_t last_stamp; /* inbox timestamp of the last delivery */
	/* State of the read-back phase. */
	uint64_t read_cursor, requested_us, read_stamp;
	bool reading;
};

struct corpus_run {
	const struct options *o;
	struct fleet fleet;
	struct servers servers;
	struct traffic traffic;
	struct report report;
	struct user *users;
	struct participant *participants;
	struct message_state *states;
	struct list ready;
	uint32_t in_flight, in_flight_max, sent, acked, delivered, read;
	uint32_t n_reading;
	uint64_t begin_us, progress_us;
	struct hist ack, delivery;
};

static struct participant *participant_of(struct fleet_device *p)
{
	return container_of(p, struct participant, device);
}

static uint32_t user_index(struct corpus_run *c, const struct participant *m)
{
	return (uint32_t)(m - c->participants);
}

/* ---- Sending ----------------------------------------------------------------------------- */

static void send_one(struct corpus_run *c, struct participant *m)
{
	uint32_t i = m->next - 1;
	const struct corpus_message *msg = &c->traffic.messages[i];
	struct message_state *state = &c->states[i];
	uint64_t seq;

	state->start_us = bench_now_us();
	state->seen = m->device.clock;
	state->sent = true;
	m->next = msg->next;
	seq = device_send(&m->device, c->users[msg->to].account, msg->after,
			  c->traffic.bytes.data + msg->offset, msg->len, i);
	AN(seq == msg->seq);
	c->in_flight++;
	c->sent++;
}

static void enqueue_if_ready(struct corpus_run *c, struct participant *m)
{
	if (m->ready || !m->next || !device_can_send(&m->device))
		return;
	m->ready = true;
	list_append(&c->ready, &m->link);
}

/* Returns how many messages --rate allows to have been sent by now. */
static uint32_t messages_due(const struct corpus_run *c)
{
	uint64_t us = c->fleet.now_us - c->begin_us;

	if (!c->o->rate || us * c->o->rate / 1000000 > c->traffic.n)
		return c->traffic.n;
	return (uint32_t)(us * c->o->rate / 1000000);
}

/* Sends round-robin among the senders, up to the rate and in-flight limits. */
static void send_due(struct corpus_run *c)
{
	uint32_t limit = messages_due(c);

	while (c->in_flight < c->in_flight_max && c->sent < limit && !list_empty(&c->ready)) {
		struct participant *m = container_of(list_pop(&c->ready), struct participant, link);

		m->ready = false;
		send_one(c, m);
		enqueue_if_ready(c, m);
	}
}

static void on_ack(struct fleet_device *p, struct pending_send *s, const struct wire *w)
{
	struct corpus_run *c = p->fleet->arg;
	struct participant *m = participant_of(p);
	const struct corpus_message *msg = &c->traffic.messages[s->tag];
	struct message_state *state = &c->states[s->tag];

	c->in_flight--;
	if (!w) {
		report_fail(&c->report, "message %" PRIu64 " was rejected: %s", s->tag,
			    c->fleet.stats.last_error);
	} else {
		c->acked++;
		state->acked = true;
		state->lamport = w->u[W_LAMPORT];
		state->stamp = w->u[W_STAMP];
		state->n = wire_u(w, W_N);
		hist_add(&c->ack, c->fleet.now_us - state->start_us);
		if (state->lamport <= state->seen)
			report_fail(&c->report,
				    "message %" PRIu64 " has Lamport timestamp %" PRIu64
				    ", but its sender had already seen %" PRIu64,
				    s->tag, state->lamport, state->seen);
		if (state->delivered && state->delivered_lamport != state->lamport)
			report_fail(&c->report,
				    "message %" PRIu64
				    " was delivered with Lamport timestamp %" PRIu64
				    " but acked with %" PRIu64,
				    s->tag, state->delivered_lamport, state->lamport);
		if (msg->prev && c->states[msg->prev - 1].acked &&
		    c->states[msg->prev - 1].lamport >= state->lamport)
			report_fail(&c->report,
				    "messages %u and %" PRIu64
				    " of one conversation have Lamport timestamps out of "
				    "order: %" PRIu64 ", %" PRIu64,
				    msg->prev - 1, s->tag, c->states[msg->prev - 1].lamport,
				    state->lamport);
	}
	enqueue_if_ready(c, m);
	send_due(c);
}

/* ---- Verification ------------------------------------------------------------------------ */

/* Checks a delivered or read-back record against the message that was sent, and stores that
 * message's index in *tag. Reports a mismatch and returns false. */
static bool verify_record(struct corpus_run *c, struct participant *m, const struct wire *w,
			  const char *phase, uint64_t *tag)
{
	const struct corpus_message *msg;
	const struct message_state *state;
	uint32_t user = user_index(c, m);

	if (!wire_has(w, W_MID) || !fleet_parse_tag(&c->fleet, w->b[W_MID], tag) ||
	    *tag >= c->traffic.n) {
		report_fail(&c->report,
			    "%s of user %u: record %" PRIu64 " was not sent by this run", phase,
			    user, w->u[W_N]);
		return false;
	}
	msg = &c->traffic.messages[*tag];
	state = &c->states[*tag];
	if (msg->to != user || w->u[W_FROM] != c->users[msg->from].account ||
	    w->u[W_DEV] != c->users[msg->from].device || w->u[W_SEQ] != msg->seq) {
		report_fail(&c->report,
			    "%s of user %u: message %" PRIu64
			    " has the wrong sender, recipient or sequence number",
			    phase, user, *tag);
		return false;
	}
	if (w->b[W_BODY].n != msg->len || !wire_has(w, W_BODY) ||
	    memcmp(w->b[W_BODY].p, c->traffic.bytes.data + msg->offset, msg->len) != 0) {
		report_fail(&c->report, "%s of user %u: message %" PRIu64 " has the wrong body",
			    phase, user, *tag);
		return false;
	}
	if (state->acked && (state->lamport != w->u[W_LAMPORT] || state->stamp != w->u[W_STAMP] ||
			     (state->n && state->n != w->u[W_N]))) {
		report_fail(&c->report,
			    "%s of user %u: the position of message %" PRIu64
			    " differs from its ack",
			    phase, user, *tag);
		return false;
	}
	return true;
}

static void on_deliver(struct fleet_device *p, const struct wire *w)
{
	struct corpus_run *c = p->fleet->arg;
	struct participant *m = participant_of(p);
	struct message_state *state;
	uint64_t tag;

	if (!verify_record(c, m, w, "delivery", &tag))
		return;
	state = &c->states[tag];
	if (state->delivered) {
		report_fail(&c->report, "message %" PRIu64 " was delivered twice", tag);
		return;
	}
	if (c->traffic.messages[tag].prev &&
	    !c->states[c->traffic.messages[tag].prev - 1].delivered)
		report_fail(&c->report,
			    "message %" PRIu64 " was delivered before the "
			    "sender's earlier one",
			    tag);
	if (w->u[W_STAMP] <= m->last_stamp)
		report_fail(&c->report, "delivery of user %u: stamp %" PRIu64 " after %" PRIu64,
			    user_index(c, m), w->u[W_STAMP], m->last_stamp);
	m->last_stamp = w->u[W_STAMP];
	state->delivered = true;
	state->delivered_lamport = w->u[W_LAMPORT];
	c->delivered++;
	hist_add(&c->delivery, c->fleet.now_us - state->start_us);
}

/* ---- Reading the inboxes back ------------------------------------------------------------ */

static void request_page(struct corpus_run *c, struct participant *m)
{
	m->requested_us = c->fleet.now_us;
	device_request_page(&m->device, SYNC_ID + m->read_cursor, m->read_cursor, PAGE_ITEMS);
}

static void on_live(struct fleet_device *p)
{
	struct participant *m = participant_of(p);

	if (m->reading)
		request_page(p->fleet->arg, m);
}

static void end_reading(struct corpus_run *c, struct participant *m)
{
	m->reading = false;
	c->n_reading--;
}

static void on_page(struct fleet_device *p, const struct wire *w)
{
	struct corpus_run *c = p->fleet->arg;
	struct participant *m = participant_of(p);
	uint32_t user = user_index(c, m), before = c->read;
	struct wire_iter it;
	struct wire item;

	if (!m->reading || w->u[W_ID] != SYNC_ID + m->read_cursor)
		return; /* duplicate response to a repeated request */
	wire_iter_init(&it, w, W_ITEMS);
	while (wire_iter_item(&it, &item)) {
		uint64_t tag;

		if (item.u[W_N] != m->read_cursor + 1)
			report_fail(&c->report,
				    "inbox of user %u: number %" PRIu64 " after %" PRIu64, user,
				    item.u[W_N], m->read_cursor);
		m->read_cursor = item.u[W_N];
		c->read++;
		if (!verify_record(c, m, &item, "inbox", &tag))
			continue;
		if (c->states[tag].read)
			report_fail(&c->report,
				    "inbox of user %u: message %" PRIu64 " appears twice", user,
				    tag);
		if (c->traffic.messages[tag].prev &&
		    !c->states[c->traffic.messages[tag].prev - 1].read)
			report_fail(&c->report,
				    "inbox of user %u: message %" PRIu64
				    " precedes the sender's earlier one",
				    user, tag);
		if (item.u[W_STAMP] <= m->read_stamp)
			report_fail(&c->report,
				    "inbox of user %u: stamp %" PRIu64 " after %" PRIu64, user,
				    item.u[W_STAMP], m->read_stamp);
		m->read_stamp = item.u[W_STAMP];
		c->states[tag].read = true;
	}
	if (wire_u(w, W_COMPLETE) || c->read == before) {
		if (m->read_cursor != c->traffic.expected[user])
			report_fail(&c->report,
				    "inbox of user %u: %" PRIu64 " messages, %u were sent", user,
				    m->read_cursor, c->traffic.expected[user]);
		end_reading(c, m);
	} else {
		request_page(c, m);
	}
}

static void read_back(struct corpus_run *c)
{
	uint64_t t0 = bench_now_us(), next = 0, progress_us = t0;
	uint32_t i, last = 0;

	for (i = 0; i < c->traffic.n_users; i++) {
		struct participant *m = &c->participants[i];

		m->reading = true;
		c->n_reading++;
		if (m->device.state == DEVICE_LIVE)
			request_page(c, m);
	}
	while (c->n_reading) {
		fleet_poll(&c->fleet, 10);
		if (c->read != last)
			progress_us = c->fleet.now_us;
		last = c->read;
		if (c->fleet.now_us - progress_us > c->o->stall_s * 1000000ull)
			break;
		if (c->fleet.now_us < next)
			continue;
		next = c->fleet.now_us + 1000000;
		log_progress(c->o, "read back: %u of %u, %u inboxes to go", c->read, c->traffic.n,
			     c->n_reading);
		for (i = 0; i < c->traffic.n_users; i++)
			if (c->participants[i].reading &&
			    c->participants[i].device.state == DEVICE_LIVE &&
			    c->fleet.now_us - c->participants[i].requested_us > SYNC_MS * 1000)
				request_page(c, &c->participants[i]);
	}
	report_u64(&c->report, "read_back", c->read);
	report_real(&c->report, "read_back_per_s",
		    (double)c->read * 1e6 / (double)(bench_now_us() - t0));
	if (c->n_reading)
		report_fail(&c->report, "%u inboxes could not be read: %s", c->n_reading,
			    c->fleet.stats.last_error);
}

/* ---- Running the benchmark --------------------------------------------------------------- */

int traffic_from_options(struct traffic *t, const struct options *o, struct err *e)
{
	if (o->file)
		return traffic_load(t, o->file, o->messages, o->every, e);
	traffic_generate(t, o->messages ? o->messages : N_MESSAGES, o->seed);
	return 0;
}

static void log_traffic_summary(const struct corpus_run *c)
{
	log_progress(c->o, "%u messages (%zu bytes) from %u senders to %u recipients: %s",
		     c->traffic.n, c->traffic.bytes.len, c->traffic.n_senders,
		     c->traffic.n_recipients, c->o->file ? c->o->file : "synthetic traffic");
}

static int prepare(struct corpus_run *c, struct err *e)
{
	uint32_t i;
	int rv = fleet_init(&c->fleet, c->o->gateways, c->o->window, e);

	if (!rv)
		rv = servers_open(&c->servers, c->o, e);
	if (rv)
		return rv;
	c->fleet.on_ack = on_ack;
	c->fleet.on_deliver = on_deliver;
	c->fleet.on_live = on_live;
	c->fleet.on_page = on_page;
	c->fleet.arg = c;
	list_init(&c->ready);
	c->in_flight_max = c->o->inflight ? c->o->inflight : IN_FLIGHT_DEFAULT;
	c->states = xcalloc(c->traffic.n, sizeof *c->states);
	c->users = xcalloc(c->traffic.n_users, sizeof *c->users);
	rv = users_create(c->o, c->users, c->traffic.n_users, e);
	if (rv)
		return rv;
	log_progress(c->o, "created %u accounts", c->traffic.n_users);
	c->participants = xcalloc(c->traffic.n_users, sizeof *c->participants);
	for (i = 0; i < c->traffic.n_users; i++) {
		struct participant *m = &c->participants[i];

		device_init(&m->device, &c->fleet, c->users[i].account, c->users[i].device,
			    c->users[i].token, i);
		c->users[i].token = NULL;
		list_init(&m->link);
		m->next = c->traffic.first[i];
		enqueue_if_ready(c, m);
		device_connect(&m->device);
	}
	if (!fleet_wait_live(&c->fleet, c->traffic.n_users, LIVE_MS))
		return err_set(e, ERR_TIMEOUT, "only %u of %u devices connected: %s", c->fleet.live,
			       c->traffic.n_users, c->fleet.stats.last_error);
	log_progress(c->o, "%u devices connected", c->fleet.live);
	return 0;
}

/* Runs until every message is acknowledged and delivered, or progress stalls. */
static void send_all(struct corpus_run *c)
{
	uint32_t acked = 0, delivered = 0;
	uint64_t next;

	servers_reset_counters(&c->servers);
	if (c->o->ready_file) {
		FILE *f = fopen(c->o->ready_file, "we");

		if (f)
			fclose(f);
	}
	c->begin_us = c->progress_us = c->fleet.now_us = bench_now_us();
	next = c->begin_us + 1000000;
	while (c->acked < c->traffic.n || c->delivered < c->traffic.n) {
		send_due(c);
		fleet_poll(&c->fleet, c->o->rate ? 1 : 10);
		if (c->acked != acked || c->delivered != delivered)
			c->progress_us = c->fleet.now_us;
		else if (c->fleet.now_us - c->progress_us > c->o->stall_s * 1000000ull)
			break;
		acked = c->acked;
		delivered = c->delivered;
		if (c->fleet.now_us < next)
			continue;
		next = c->fleet.now_us + 1000000;
		servers_sample(&c->servers);
		log_progress(c->o,
			     "%3.0f s: %u sent, %u acked, %u delivered; %u of %u "
			     "devices live, %" PRIu64 " reconnects, %" PRIu64 " retries",
			     (double)(c->fleet.now_us - c->begin_us) / 1e6, c->sent, c->acked,
			     c->delivered, c->fleet.live, c->traffic.n_users,
			     c->fleet.stats.reconnects, c->fleet.stats.retries);
	}
	servers_sample(&c->servers);
}

static void verify_totals(struct corpus_run *c)
{
	uint32_t i, unread = 0, undelivered = 0, unacked = 0;

	for (i = 0; i < c->traffic.n; i++) {
		unacked += !c->states[i].acked;
		undelivered += !c->states[i].delivered;
		unread += !c->states[i].read;
	}
	if (unacked)
		report_fail(&c->report, "%u of %u messages were not acked: %s", unacked,
			    c->traffic.n, c->fleet.stats.last_error);
	if (undelivered)
		report_fail(&c->report, "%u of %u messages were not delivered", undelivered,
			    c->traffic.n);
	if (unread)
		report_fail(&c->report, "%u of %u messages are missing from the inboxes", unread,
			    c->traffic.n);
	if (c->fleet.stats.gaps)
		report_fail(&c->report, "%" PRIu64 " gaps in inbox sequence numbers",
			    c->fleet.stats.gaps);
}

static void report_results(struct corpus_run *c, double s)
{
	report_text(&c->report, "traffic",
		    c->o->file ? c->o->file : "synthetic, modelled on the NUS SMS corpus");
	report_u64(&c->report, "messages", c->traffic.n);
	report_u64(&c->report, "senders", c->traffic.n_senders);
	report_u64(&c->report, "recipients", c->traffic.n_recipients);
	report_u64(&c->report, "in_flight", c->in_flight_max);
	report_real(&c->report, "seconds", s);
	report_real(&c->report, "messages_per_s", c->acked / s);
	report_hist(&c->report, "ack", &c->ack);
	report_hist(&c->report, "delivery", &c->delivery);
	report_u64(&c->report, "reconnects", c->fleet.stats.reconnects);
	report_u64(&c->report, "retries", c->fleet.stats.retries);
	report_u64(&c->report, "duplicate_acks", c->fleet.stats.dups);
	report_u64(&c->report, "redeliveries", c->fleet.stats.redelivered);
	report_environment(&c->report, &c->servers, c->acked);
}

int bench_corpus(const struct options *o)
{
	struct corpus_run *c = xcalloc(1, sizeof *c);
	struct err e = { 0 };
	uint32_t i;
	int rv;

	c->o = o;
	rv = traffic_from_options(&c->traffic, o, &e);
	if (!rv)
		log_traffic_summary(c);
	if (!rv && o->encrypted) {
		rv = bench_corpus_encrypted(o, &c->traffic);
		traffic_release(&c->traffic);
		free(c);
		return rv;
	}
	report_init(&c->report, o, "corpus");
	if (rv || prepare(c, &e)) {
		report_fail(&c->report, "%s", e.msg);
	} else {
		double s;

		send_all(c);
		s = (double)(c->fleet.now_us - c->begin_us) / 1e6;
		report_results(c, s);
		read_back(c);
		verify_totals(c);
	}
	for (i = 0; c->participants && i < c->traffic.n_users; i++)
		device_release(&c->participants[i].device);
	if (c->users)
		users_free(c->users, c->traffic.n_users);
	if (c->fleet.in)
		fleet_release(&c->fleet);
	servers_close(&c->servers);
	traffic_release(&c->traffic);
	free(c->participants);
	free(c->states);
	rv = report_end(&c->report);
	free(c);
	return rv;
}
