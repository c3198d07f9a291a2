/* `quipu-harness corpus`: sends a corpus of messages through the cluster and verifies the
 * delivery guarantees.
 *
 * Each user is an account with one connected device, and sends its messages in corpus order.
 * Messages are verified twice: on live delivery, and by reading each inbox from the start.
 * Every message must appear exactly once, unchanged and in its sender's order, with consecutive
 * inbox numbers and increasing Lamport timestamps.
 *
 * tests/bench/corpus.py can kill nodes during the run. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/codec/hex.h"
#include "base/crypto/hash.h"
#include "base/os/file.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/common/traffic.h"
#include "tests/harness/correctness/corpus_encrypted.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"
#include "tools/quipu-bench/generator/users.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define LIVE_MS 120000
#define SYNC_ID (1ull << 52) /* base of sync request IDs, above all send IDs */
#define SYNC_MS 3000	     /* timeout after which a page is requested again */
#define PAGE_ITEMS 500
#define IN_FLIGHT_DEFAULT 1024

struct message_state {
	uint64_t start_us, seen;    /* the time and the sender's Lamport clock at the send */
	uint64_t lamport, stamp, n; /* fields of the ack frame (docs/reference/protocol.md) */
	uint64_t delivered_lamport; /* Lamport timestamp in the live delivery */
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
	const struct harness_options *o;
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
	bool rate_lifted; /* the ready file has been deleted */
	struct hist ack, delivery;
};

static struct participant *participant_of(struct fleet_device *dev)
{
	return container_of(dev, struct participant, device);
}

static uint32_t user_index(struct corpus_run *run, const struct participant *member)
{
	return (uint32_t)(member - run->participants);
}

/* ---- Sending ----------------------------------------------------------------------------- */

static void send_one(struct corpus_run *run, struct participant *member)
{
	uint32_t i = member->next - 1;
	const struct corpus_message *msg = &run->traffic.messages[i];
	struct message_state *state = &run->states[i];
	uint64_t seq;

	state->start_us = bench_now_us();
	state->seen = member->device.clock;
	state->sent = true;
	member->next = msg->next;
	seq = device_send(&member->device, run->users[msg->to].account, msg->after,
			  run->traffic.bytes.data + msg->offset, msg->len, i);
	AN(seq == msg->seq);
	run->in_flight++;
	run->sent++;
}

static void enqueue_if_ready(struct corpus_run *run, struct participant *member)
{
	if (member->ready || !member->next || !device_can_send(&member->device))
		return;
	member->ready = true;
	list_append(&run->ready, &member->link);
}

/* Returns how many messages --rate allows to have been sent by now. */
static uint32_t messages_due(const struct corpus_run *run)
{
	uint64_t us = run->fleet.now_us - run->begin_us;

	if (!run->o->common.rate || run->rate_lifted ||
	    us * run->o->common.rate / 1000000 > run->traffic.n)
		return run->traffic.n;
	return (uint32_t)(us * run->o->common.rate / 1000000);
}

/* Sends round-robin among the senders, up to the rate and in-flight limits. */
static void send_due(struct corpus_run *run)
{
	uint32_t limit = messages_due(run);

	while (run->in_flight < run->in_flight_max && run->sent < limit &&
	       !list_empty(&run->ready)) {
		struct participant *member = container_of(list_pop(&run->ready), struct participant,
							  link);

		member->ready = false;
		send_one(run, member);
		enqueue_if_ready(run, member);
	}
}

static void on_ack(struct fleet_device *dev, struct pending_send *s, const struct wire *w)
{
	struct corpus_run *run = dev->fleet->arg;
	struct participant *member = participant_of(dev);
	const struct corpus_message *msg = &run->traffic.messages[s->tag];
	struct message_state *state = &run->states[s->tag];

	run->in_flight--;
	if (!w) {
		report_fail(&run->report, "message %" PRIu64 " was rejected: %s", s->tag,
			    run->fleet.stats.last_error);
	} else {
		run->acked++;
		state->acked = true;
		state->lamport = w->u[W_LAMPORT];
		state->stamp = w->u[W_STAMP];
		state->n = wire_u(w, W_N);
		hist_add(&run->ack, run->fleet.now_us - state->start_us);
		if (state->lamport <= state->seen)
			report_fail(&run->report,
				    "message %" PRIu64 " has Lamport timestamp %" PRIu64
				    ", but its sender had already seen %" PRIu64,
				    s->tag, state->lamport, state->seen);
		if (state->delivered && state->delivered_lamport != state->lamport)
			report_fail(&run->report,
				    "message %" PRIu64
				    " was delivered with Lamport timestamp %" PRIu64
				    " but acked with %" PRIu64,
				    s->tag, state->delivered_lamport, state->lamport);
		if (msg->prev && run->states[msg->prev - 1].acked &&
		    run->states[msg->prev - 1].lamport >= state->lamport)
			report_fail(&run->report,
				    "messages %u and %" PRIu64
				    " of one conversation have Lamport timestamps out of "
				    "order: %" PRIu64 ", %" PRIu64,
				    msg->prev - 1, s->tag, run->states[msg->prev - 1].lamport,
				    state->lamport);
	}
	enqueue_if_ready(run, member);
	send_due(run);
}

/* ---- Verification ------------------------------------------------------------------------ */

/* Checks a delivered or read-back record against the message that was sent, and stores that
 * message's index in *tag. Reports a mismatch and returns false. */
static bool verify_record(struct corpus_run *run, struct participant *member, const struct wire *w,
			  const char *phase, uint64_t *tag)
{
	const struct corpus_message *msg;
	const struct message_state *state;
	uint32_t user = user_index(run, member);

	if (!wire_has(w, W_MID) || !fleet_parse_tag(&run->fleet, w->b[W_MID], tag) ||
	    *tag >= run->traffic.n) {
		report_fail(&run->report,
			    "%s of user %u: record %" PRIu64 " was not sent by this run", phase,
			    user, w->u[W_N]);
		return false;
	}
	msg = &run->traffic.messages[*tag];
	state = &run->states[*tag];
	if (msg->to != user || w->u[W_FROM] != run->users[msg->from].account ||
	    w->u[W_DEV] != run->users[msg->from].device || w->u[W_SEQ] != msg->seq) {
		report_fail(&run->report,
			    "%s of user %u: message %" PRIu64
			    " has the wrong sender, recipient or sequence number",
			    phase, user, *tag);
		return false;
	}
	if (w->b[W_BODY].n != msg->len || !wire_has(w, W_BODY) ||
	    memcmp(w->b[W_BODY].p, run->traffic.bytes.data + msg->offset, msg->len) != 0) {
		report_fail(&run->report, "%s of user %u: message %" PRIu64 " has the wrong body",
			    phase, user, *tag);
		return false;
	}
	if (state->acked && (state->lamport != w->u[W_LAMPORT] || state->stamp != w->u[W_STAMP] ||
			     (state->n && state->n != w->u[W_N]))) {
		report_fail(&run->report,
			    "%s of user %u: the position of message %" PRIu64
			    " differs from its ack",
			    phase, user, *tag);
		return false;
	}
	return true;
}

static void on_deliver(struct fleet_device *dev, const struct wire *w)
{
	struct corpus_run *run = dev->fleet->arg;
	struct participant *member = participant_of(dev);
	struct message_state *state;
	uint64_t tag;

	if (!verify_record(run, member, w, "delivery", &tag))
		return;
	state = &run->states[tag];
	if (state->delivered) {
		report_fail(&run->report, "message %" PRIu64 " was delivered twice", tag);
		return;
	}
	if (run->traffic.messages[tag].prev &&
	    !run->states[run->traffic.messages[tag].prev - 1].delivered)
		report_fail(&run->report,
			    "message %" PRIu64 " was delivered before the "
			    "sender's earlier one",
			    tag);
	if (w->u[W_STAMP] <= member->last_stamp)
		report_fail(&run->report,
			    "delivery to user %u is out of order: timestamp %" PRIu64
			    " follows %" PRIu64,
			    user_index(run, member), w->u[W_STAMP], member->last_stamp);
	member->last_stamp = w->u[W_STAMP];
	state->delivered = true;
	state->delivered_lamport = w->u[W_LAMPORT];
	run->delivered++;
	hist_add(&run->delivery, run->fleet.now_us - state->start_us);
}

/* ---- Reading the inboxes back ------------------------------------------------------------ */

static void request_page(struct corpus_run *run, struct participant *member)
{
	member->requested_us = run->fleet.now_us;
	device_request_page(&member->device, SYNC_ID + member->read_cursor, member->read_cursor,
			    PAGE_ITEMS);
}

static void on_live(struct fleet_device *dev)
{
	struct participant *member = participant_of(dev);

	if (member->reading)
		request_page(dev->fleet->arg, member);
}

static void end_reading(struct corpus_run *run, struct participant *member)
{
	member->reading = false;
	run->n_reading--;
}

static void on_page(struct fleet_device *dev, const struct wire *w)
{
	struct corpus_run *run = dev->fleet->arg;
	struct participant *member = participant_of(dev);
	uint32_t user = user_index(run, member), before = run->read;
	struct wire_iter it;
	struct wire item;

	if (!member->reading || w->u[W_ID] != SYNC_ID + member->read_cursor)
		return; /* duplicate response to a repeated request */
	wire_iter_init(&it, w, W_ITEMS);
	while (wire_iter_item(&it, &item)) {
		uint64_t tag;

		if (item.u[W_N] != member->read_cursor + 1)
			report_fail(&run->report,
				    "inbox of user %u is not consecutive: record %" PRIu64
				    " follows %" PRIu64,
				    user, item.u[W_N], member->read_cursor);
		member->read_cursor = item.u[W_N];
		run->read++;
		if (!verify_record(run, member, &item, "inbox", &tag))
			continue;
		if (run->states[tag].read)
			report_fail(&run->report,
				    "inbox of user %u: message %" PRIu64 " appears twice", user,
				    tag);
		if (run->traffic.messages[tag].prev &&
		    !run->states[run->traffic.messages[tag].prev - 1].read)
			report_fail(&run->report,
				    "inbox of user %u: message %" PRIu64
				    " precedes the sender's earlier one",
				    user, tag);
		if (item.u[W_STAMP] <= member->read_stamp)
			report_fail(&run->report,
				    "inbox of user %u is out of order: timestamp %" PRIu64
				    " follows %" PRIu64,
				    user, item.u[W_STAMP], member->read_stamp);
		member->read_stamp = item.u[W_STAMP];
		run->states[tag].read = true;
	}
	if (wire_u(w, W_COMPLETE) || run->read == before) {
		if (member->read_cursor != run->traffic.expected[user])
			report_fail(&run->report,
				    "inbox of user %u has %" PRIu64 " messages, but %u were sent",
				    user, member->read_cursor, run->traffic.expected[user]);
		end_reading(run, member);
	} else {
		request_page(run, member);
	}
}

static void read_back(struct corpus_run *run)
{
	uint64_t t0 = bench_now_us(), next = 0, progress_us = t0;
	uint32_t i, last = 0;

	for (i = 0; i < run->traffic.n_users; i++) {
		struct participant *member = &run->participants[i];

		member->reading = true;
		run->n_reading++;
		if (member->device.state == DEVICE_LIVE)
			request_page(run, member);
	}
	while (run->n_reading) {
		fleet_poll(&run->fleet, 10);
		if (run->read != last)
			progress_us = run->fleet.now_us;
		last = run->read;
		if (run->fleet.now_us - progress_us > run->o->common.stall_s * 1000000ull)
			break;
		if (run->fleet.now_us < next)
			continue;
		next = run->fleet.now_us + 1000000;
		log_progress(&run->o->common, "read back: %u of %u, %u inboxes to go", run->read,
			     run->traffic.n, run->n_reading);
		for (i = 0; i < run->traffic.n_users; i++)
			if (run->participants[i].reading &&
			    run->participants[i].device.state == DEVICE_LIVE &&
			    run->fleet.now_us - run->participants[i].requested_us > SYNC_MS * 1000)
				request_page(run, &run->participants[i]);
	}
	report_u64(&run->report, "read_back", run->read);
	report_real(&run->report, "read_back_per_s",
		    (double)run->read * 1e6 / (double)(bench_now_us() - t0));
	if (run->n_reading)
		report_fail(&run->report, "%u inboxes could not be read: %s", run->n_reading,
			    run->fleet.stats.last_error);
}

/* ---- Running the benchmark --------------------------------------------------------------- */

static void log_traffic_summary(const struct corpus_run *run)
{
	log_progress(&run->o->common,
		     "%u messages (%zu bytes) from %u senders to %u recipients: %s", run->traffic.n,
		     run->traffic.bytes.len, run->traffic.n_senders, run->traffic.n_recipients,
		     run->o->common.file ? run->o->common.file : "synthetic traffic");
}

static int prepare(struct corpus_run *run, struct err *e)
{
	uint32_t i;
	int rv = fleet_init(&run->fleet, run->o->common.gateways, run->o->common.window, e);

	if (!rv)
		rv = servers_open(&run->servers, &run->o->common, e);
	if (rv)
		return rv;
	run->fleet.on_ack = on_ack;
	run->fleet.on_deliver = on_deliver;
	run->fleet.on_live = on_live;
	run->fleet.on_page = on_page;
	run->fleet.arg = run;
	list_init(&run->ready);
	run->in_flight_max = run->o->common.inflight ? run->o->common.inflight : IN_FLIGHT_DEFAULT;
	run->states = xcalloc(run->traffic.n, sizeof *run->states);
	run->users = xcalloc(run->traffic.n_users, sizeof *run->users);
	rv = users_create(&run->o->common, run->users, run->traffic.n_users, e);
	if (rv)
		return rv;
	log_progress(&run->o->common, "created %u accounts", run->traffic.n_users);
	run->participants = xcalloc(run->traffic.n_users, sizeof *run->participants);
	for (i = 0; i < run->traffic.n_users; i++) {
		struct participant *member = &run->participants[i];

		device_init(&member->device, &run->fleet, run->users[i].account,
			    run->users[i].device, run->users[i].token, i);
		run->users[i].token = NULL;
		list_init(&member->link);
		member->next = run->traffic.first[i];
		enqueue_if_ready(run, member);
		device_connect(&member->device);
	}
	if (!fleet_wait_live(&run->fleet, run->traffic.n_users, LIVE_MS))
		return err_set(e, ERR_TIMEOUT, "only %u of %u devices connected: %s",
			       run->fleet.live, run->traffic.n_users, run->fleet.stats.last_error);
	log_progress(&run->o->common, "%u devices connected", run->fleet.live);
	return 0;
}

/* Runs until every message is acknowledged and delivered, or progress stalls. */
static void send_all(struct corpus_run *run)
{
	uint32_t acked = 0, delivered = 0;
	uint64_t next;

	servers_reset_counters(&run->servers);
	if (run->o->ready_file) {
		FILE *f = fopen(run->o->ready_file, "we");

		if (f)
			fclose(f);
	}
	run->begin_us = run->progress_us = run->fleet.now_us = bench_now_us();
	next = run->begin_us + 1000000;
	while (run->acked < run->traffic.n || run->delivered < run->traffic.n) {
		send_due(run);
		fleet_poll(&run->fleet, run->o->common.rate ? 1 : 10);
		if (run->acked != acked || run->delivered != delivered)
			run->progress_us = run->fleet.now_us;
		else if (run->fleet.now_us - run->progress_us > run->o->common.stall_s * 1000000ull)
			break;
		acked = run->acked;
		delivered = run->delivered;
		if (run->fleet.now_us < next)
			continue;
		next = run->fleet.now_us + 1000000;
		servers_sample(&run->servers);
		run->rate_lifted = run->o->ready_file && access(run->o->ready_file, F_OK) != 0;
		log_progress(&run->o->common,
			     "%3.0f s: %u sent, %u acked, %u delivered; %u of %u "
			     "devices live, %" PRIu64 " reconnects, %" PRIu64 " retries",
			     (double)(run->fleet.now_us - run->begin_us) / 1e6, run->sent,
			     run->acked, run->delivered, run->fleet.live, run->traffic.n_users,
			     run->fleet.stats.reconnects, run->fleet.stats.retries);
	}
	servers_sample(&run->servers);
}

static void verify_totals(struct corpus_run *run)
{
	uint32_t i, unread = 0, undelivered = 0, unacked = 0;

	for (i = 0; i < run->traffic.n; i++) {
		unacked += !run->states[i].acked;
		undelivered += !run->states[i].delivered;
		unread += !run->states[i].read;
	}
	if (unacked)
		report_fail(&run->report, "%u of %u messages were not acked: %s", unacked,
			    run->traffic.n, run->fleet.stats.last_error);
	if (undelivered)
		report_fail(&run->report, "%u of %u messages were not delivered", undelivered,
			    run->traffic.n);
	if (unread)
		report_fail(&run->report, "%u of %u messages are missing from the inboxes", unread,
			    run->traffic.n);
	if (run->fleet.stats.gaps)
		report_fail(&run->report, "%" PRIu64 " gaps in inbox sequence numbers",
			    run->fleet.stats.gaps);
}

static void write_acks(struct corpus_run *run)
{
	struct buf text = BUF_INIT;
	uint8_t mid[16], hash[SHA256_LEN];
	struct err e;
	uint32_t i;

	memcpy(mid, run->fleet.nonce, 8); /* see fleet_parse_tag() */
	for (i = 0; i < run->traffic.n; i++) {
		const struct corpus_message *msg = &run->traffic.messages[i];

		if (!run->states[i].acked)
			continue;
		put_u64(mid + 8, i);
		sha256(run->traffic.bytes.data + msg->offset, msg->len, hash);
		hex_append(&text, mid, sizeof mid);
		buf_printf(&text, " %016" PRIx64 " %016" PRIx64 " %" PRIu64 " ",
			   run->users[msg->from].account, run->users[msg->to].account,
			   run->states[i].stamp);
		hex_append(&text, hash, sizeof hash);
		buf_u8(&text, '\n');
	}
	if (file_write_atomic(run->o->acks_file, ".new", text.data, text.len, 0666, 0, &e))
		report_fail(&run->report, "%s", e.msg);
	buf_release(&text);
}

static void report_results(struct corpus_run *run, double s)
{
	report_text(&run->report, "traffic",
		    run->o->common.file ? run->o->common.file :
					  "synthetic, modeled on the NUS SMS corpus");
	report_u64(&run->report, "messages", run->traffic.n);
	report_u64(&run->report, "senders", run->traffic.n_senders);
	report_u64(&run->report, "recipients", run->traffic.n_recipients);
	report_u64(&run->report, "in_flight", run->in_flight_max);
	report_real(&run->report, "seconds", s);
	report_real(&run->report, "messages_per_s", run->acked / s);
	report_hist(&run->report, "ack", &run->ack);
	report_hist(&run->report, "delivery", &run->delivery);
	report_u64(&run->report, "reconnects", run->fleet.stats.reconnects);
	report_u64(&run->report, "retries", run->fleet.stats.retries);
	report_u64(&run->report, "duplicate_acks", run->fleet.stats.dups);
	report_u64(&run->report, "redeliveries", run->fleet.stats.redelivered);
	report_environment(&run->report, &run->servers, run->acked);
}

int bench_corpus(const struct harness_options *o)
{
	struct corpus_run *run = xcalloc(1, sizeof *run);
	struct err e = { 0 };
	uint32_t i;
	int rv;

	run->o = o;
	rv = traffic_from_options(&run->traffic, o, &e);
	if (!rv)
		log_traffic_summary(run);
	if (!rv && o->encrypted) {
		rv = bench_corpus_encrypted(o, &run->traffic);
		traffic_release(&run->traffic);
		free(run);
		return rv;
	}
	report_init(&run->report, &o->common, "corpus");
	if (rv || prepare(run, &e)) {
		report_fail(&run->report, "%s", e.msg);
	} else {
		double s;

		send_all(run);
		s = (double)(run->fleet.now_us - run->begin_us) / 1e6;
		report_results(run, s);
		read_back(run);
		verify_totals(run);
		if (o->acks_file)
			write_acks(run);
	}
	for (i = 0; run->participants && i < run->traffic.n_users; i++)
		device_release(&run->participants[i].device);
	if (run->users)
		users_free(run->users, run->traffic.n_users);
	if (run->fleet.in)
		fleet_release(&run->fleet);
	servers_close(&run->servers);
	traffic_release(&run->traffic);
	free(run->participants);
	free(run->states);
	rv = report_end(&run->report);
	free(run);
	return rv;
}
