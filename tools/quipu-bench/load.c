/* `quipu-bench publish`, `chat` and `delivery`.
 *
 * By default the loop is closed: devices keep a fixed number of sends in flight. With --rate it is
 * open: each message has a scheduled time, from which its latency counts even if the limit on sends
 * in flight delays it. No message is skipped, so a stall shows in the latency of every message that
 * was due during it. tests/bench/compare/peerload/ applies the same rules to other servers. */
#include "base/alloc.h"
#include "base/os/file.h"
#include "services/command.h"
#include "tools/quipu-bench/commands.h"
#include "tools/quipu-bench/generator/bodies.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"
#include "tools/quipu-bench/generator/users.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define LIVE_MS 30000
#define DRAIN_MS 15000
/* Sends in flight per device. It is half the send window, so that one late ack does not block
 * the device. */
#define PER_DEVICE 16
/* A sender moves on to another offline recipient before the inbox is full. It has enough of them
 * for SENDER_RATE_MAX messages per second. */
#define PER_RECIPIENT (MAILBOX_RECORDS_MAX * 9 / 10)
#define SENDER_RATE_MAX 20000
#define CACHE_LINE_BYTES 64
#define PREFETCH_BYTES 256
#define STARTS (1u << 21) /* size of the ring of send start times */

struct sender {
	struct fleet_device *device;
	uint64_t sent;
	unsigned backlog; /* sends that wait for room in the send window */
};

struct recipient {
	uint64_t account, last_seq;
};

struct load {
	const struct options *o;
	struct fleet fleet;
	struct servers servers;
	struct user *users;
	struct fleet_device *devices;
	struct sender *senders; /* senders[i] uses devices[i] */
	/* Except in chat, recipient i receives only from sender i % n_senders. */
	struct recipient *recipients;
	size_t n_users, n_devices, n_senders, recipients_per_sender;
	size_t next_sender;	 /* open loop: the senders take turns */
	uint64_t origin_us;	 /* open loop: start of the schedule */
	uint64_t first_measured; /* open loop: tag of the first message after the warm-up */
	unsigned depth;		 /* sends in flight per sender */
	unsigned total;		 /* sends in flight overall; at most n_senders * depth */
	bool await_delivery;	 /* send after each delivery instead of each ack */
	bool chat;		 /* pick a random recipient for each send */
	bool stop, measure;
	uint8_t *pool; /* source of message bodies */
	uint32_t bytes;
	uint64_t sent, acked, delivered, mismatches;
	uint64_t *starts; /* time of each send, indexed by tag % STARTS */
	uint64_t window_acks, window_delivered, load_us, own_cpu_us; /* while `measure` was set */
	struct hist ack, deliver;
};

static struct recipient *pick_recipient(struct load *l, const struct sender *sender)
{
	size_t self = (size_t)(sender - l->senders), i;

	if (l->chat) {
		i = rand_below(&l->fleet.rand, l->n_devices - 1);
		i += i >= self;
		/* The previous send has been acknowledged, so this one needs no `after`. */
		l->recipients[i] = (struct recipient){ .account = l->users[i].account };
		return &l->recipients[i];
	}
	i = l->o->recipients ? rand_below(&l->fleet.rand, l->recipients_per_sender) :
			       sender->sent / PER_RECIPIENT % l->recipients_per_sender;
	return &l->recipients[i * l->n_senders + self];
}

static void send_one(struct load *l, struct sender *sender, uint64_t start_us)
{
	struct recipient *to = pick_recipient(l, sender);
	uint64_t tag = l->sent++;

	/* The pool exceeds the CPU's caches, and misses were a fifth of this program's time. */
	for (size_t at = 0; at < l->bytes && at < PREFETCH_BYTES; at += CACHE_LINE_BYTES)
		__builtin_prefetch(bench_body(l->pool, tag + 2) + at);
	l->starts[tag % STARTS] = start_us;
	to->last_seq = device_send(sender->device, to->account, to->last_seq,
				   bench_body(l->pool, tag), l->bytes, tag);
	sender->sent++;
}

/* The messages of one millisecond are due together. */
static uint64_t scheduled_us(const struct load *l, uint64_t tag)
{
	return l->origin_us + tag * 1000 / l->o->rate * 1000;
}

/* Sends the messages that are due and have a tag below `end`. Returns false if it must wait for
 * an ack. */
static bool send_scheduled(struct load *l, uint64_t end)
{
	uint64_t now_us = bench_now_us();
	size_t busy = 0;

	while (l->sent < end && scheduled_us(l, l->sent) <= now_us) {
		struct sender *sender = &l->senders[l->next_sender++ % l->n_senders];

		if (l->sent - l->acked >= l->total || busy++ == l->n_senders)
			return false;
		if (sender->device->in_flight < l->depth && device_can_send(sender->device)) {
			send_one(l, sender, scheduled_us(l, l->sent));
			busy = 0;
		}
	}
	return true;
}

static void record_latency(struct load *l, struct hist *h, uint64_t tag)
{
	if (l->o->rate ? tag >= l->first_measured : l->measure)
		hist_add(h, l->fleet.now_us - l->starts[tag % STARTS]);
}

/* Schedules `more` sends. Those that do not fit in the send window wait for the next ack. */
static void send_more(struct load *l, struct sender *sender, unsigned more)
{
	sender->backlog += more;
	while (sender->backlog && !l->stop && device_can_send(sender->device)) {
		sender->backlog--;
		send_one(l, sender, l->fleet.now_us);
	}
}

static void on_ack(struct fleet_device *dev, struct pending_send *s, const struct wire *w)
{
	struct load *l = dev->fleet->arg;

	l->acked++;
	if (w) {
		l->window_acks += l->measure;
		record_latency(l, &l->ack, s->tag);
	}
	if (!l->o->rate)
		send_more(l, dev->arg, !l->await_delivery);
}

static void on_deliver(struct fleet_device *dev, const struct wire *w)
{
	struct load *l = dev->fleet->arg;
	uint64_t tag;

	if (!fleet_parse_tag(&l->fleet, w->b[W_MID], &tag) || w->b[W_BODY].n != l->bytes ||
	    memcmp(w->b[W_BODY].p, bench_body(l->pool, tag), l->bytes) != 0) {
		l->mismatches++;
		return;
	}
	l->delivered++;
	l->window_delivered += l->measure;
	record_latency(l, &l->deliver, tag);
	if (l->await_delivery)
		send_more(l, dev->arg, 1);
}

/* ---- Running a benchmark ----------------------------------------------------------------- */

static int read_recipients(struct load *l, struct err *e)
{
	struct buf ids = BUF_INIT;
	int rv = file_read_all(l->o->recipients, BENCH_MESSAGES_MAX * sizeof(uint64_t), &ids, e);
	size_t n = ids.len / sizeof(uint64_t), i;

	if (!rv && n < l->n_senders)
		rv = err_set(e, ERR_CONFIG, "cannot use %s: it has %zu accounts for %zu senders",
			     l->o->recipients, n, l->n_senders);
	if (!rv) {
		l->recipients_per_sender = n / l->n_senders;
		l->recipients = xcalloc(n, sizeof *l->recipients);
		for (i = 0; i < n; i++)
			memcpy(&l->recipients[i].account, ids.data + i * sizeof(uint64_t),
			       sizeof(uint64_t));
	}
	buf_release(&ids);
	return rv;
}

/* The recipients are the users without a connection. If there are none, devices form pairs. */
static int assign_recipients(struct load *l, struct err *e)
{
	size_t offline = l->n_users - l->n_devices, n = offline ? offline : l->n_devices, i;

	if (l->o->recipients)
		return read_recipients(l, e);
	l->recipients_per_sender = n / l->n_senders;
	l->recipients = xcalloc(n, sizeof *l->recipients);
	for (i = 0; i < n; i++)
		l->recipients[i].account =
			l->users[offline ? l->n_devices + i : (i + n / 2) % n].account;
	return 0;
}

static int prepare(struct load *l, struct err *e)
{
	size_t i;
	int rv = fleet_init(&l->fleet, l->o->gateways, l->o->window, e);

	if (!rv)
		rv = fleet_use_tls(&l->fleet, l->o->ca, e);
	if (!rv)
		rv = servers_open(&l->servers, l->o, e);
	if (rv)
		return rv;
	l->fleet.on_ack = on_ack;
	l->fleet.on_deliver = on_deliver;
	l->fleet.arg = l;
	l->users = xcalloc(l->n_users, sizeof *l->users);
	rv = users_create(l->o, l->users, l->n_users, e);
	if (!rv)
		rv = assign_recipients(l, e);
	if (rv)
		return rv;
	l->devices = xcalloc(l->n_devices, sizeof *l->devices);
	l->senders = xcalloc(l->n_senders, sizeof *l->senders);
	l->starts = xcalloc(STARTS, sizeof *l->starts);
	l->pool = bench_pool(l->bytes, rand_u64(&l->fleet.rand));
	for (i = 0; i < l->n_devices; i++) {
		device_init(&l->devices[i], &l->fleet, l->users[i].account, l->users[i].device,
			    l->users[i].token, (unsigned)i);
		l->users[i].token = NULL;
		device_connect(&l->devices[i]);
	}
	for (i = 0; i < l->n_senders; i++) {
		l->senders[i].device = &l->devices[i];
		l->devices[i].arg = &l->senders[i];
	}
	if (!fleet_wait_live(&l->fleet, (unsigned)l->n_devices, LIVE_MS))
		return err_set(e, ERR_TIMEOUT, "only %u of %zu devices connected: %s",
			       l->fleet.live, l->n_devices, l->fleet.stats.last_error);
	return 0;
}

/* Sends the next `ms` milliseconds of the schedule, which takes longer if the servers are too
 * slow. Gives up if they stop responding, which leaves sends unacknowledged and fails the run. */
static void run_open_loop(struct load *l, uint64_t ms)
{
	uint64_t end = l->sent + ms * l->o->rate / 1000;
	struct stall_detector stall = { 0 };

	while (l->sent < end && is_progressing(l->o, &stall, l->acked)) {
		bool on_schedule = send_scheduled(l, end);

		if (on_schedule)
			fleet_sleep(&l->fleet, scheduled_us(l, l->sent));
		fleet_poll(&l->fleet, on_schedule ? 0 : 10);
	}
}

static void run_closed_loop(struct load *l, uint64_t ms)
{
	uint64_t end = bench_now_us() + ms * 1000, next = 0;

	while (l->fleet.now_us < end) {
		fleet_poll(&l->fleet, 10);
		if (l->fleet.now_us > next) {
			servers_sample(&l->servers);
			next = l->fleet.now_us + 500000;
		}
	}
}

static void measure(struct load *l)
{
	void (*run_for)(struct load *, uint64_t) = l->o->rate ? run_open_loop : run_closed_loop;
	uint64_t t0, paused_us;
	unsigned i, k, n = 0;

	l->origin_us = bench_now_us();
	l->first_measured = (uint64_t)l->o->warmup_ms * l->o->rate / 1000;
	for (k = 0; k < l->depth && !l->o->rate; k++)
		for (i = 0; i < l->n_senders && n < l->total; i++, n++)
			send_more(l, &l->senders[i], 1);
	run_for(l, l->o->warmup_ms);
	paused_us = bench_now_us();
	servers_reset_counters(&l->servers);
	/* With one send in flight the disk is mostly idle, so sample its latency during the
	 * run. Both measurements then see the same background load. */
	if (l->total == 1)
		disk_sampling_start(&l->servers);
	fleet_poll(&l->fleet, 0); /* acks that arrived meanwhile belong to the warm-up */
	t0 = bench_now_us();
	l->own_cpu_us = own_cpu_us();
	l->measure = true;
	/* Resetting the counters blocked this thread, so resume the schedule from here. */
	l->origin_us += t0 - paused_us;
	run_for(l, l->o->seconds * 1000ull);
	l->measure = false;
	l->load_us = bench_now_us() - t0;
	disk_sampling_stop(&l->servers);
	servers_sample(&l->servers);
	l->own_cpu_us = own_cpu_us() - l->own_cpu_us;
}

/* Stops sending and waits for the outstanding acks and, if requested, deliveries. */
static void drain(struct load *l, bool deliveries)
{
	uint64_t end = bench_now_us() + DRAIN_MS * 1000ull;

	l->stop = true;
	while ((l->acked < l->sent || (deliveries && l->delivered < l->sent)) &&
	       bench_now_us() < end)
		fleet_poll(&l->fleet, 10);
}

static void release_load(struct load *l)
{
	size_t i;

	for (i = 0; i < l->n_devices; i++)
		if (l->devices)
			device_release(&l->devices[i]);
	free(l->devices);
	free(l->senders);
	free(l->recipients);
	free(l->starts);
	free(l->pool);
	if (l->users)
		users_free(l->users, l->n_users);
	fleet_release(&l->fleet);
	servers_close(&l->servers);
}

static int run_and_report(struct load *l, const char *name)
{
	struct report r;
	struct err e = { 0 };
	double s;

	report_init(&r, l->o, name);
	report_u64(&r, "in_flight", l->total);
	report_u64(&r, "body_bytes", l->bytes);
	report_u64(&r, "connections", l->n_devices);
	if (l->o->rate)
		report_u64(&r, "offered_per_s", l->o->rate);
	if (prepare(l, &e)) {
		report_fail(&r, "%s", e.msg);
		release_load(l);
		return report_end(&r);
	}
	measure(l);
	drain(l, l->chat || l->await_delivery);
	s = (double)l->load_us / 1e6;
	if (l->total > 1)
		disk_measure(&l->servers, DISK_SAMPLES);
	report_real(&r, "seconds", s);
	report_u64(&r, "acks", l->window_acks);
	report_real(&r, "acks_per_s", (double)l->window_acks / s);
	report_hist(&r, "ack", &l->ack);
	if (l->window_delivered) {
		report_real(&r, "delivered_per_s", (double)l->window_delivered / s);
		report_hist(&r, "delivery", &l->deliver);
	}
	report_environment(&r, &l->servers, l->window_acks);
	if (l->window_acks)
		report_real(&r, "client_cpu_us_per_message",
			    (double)l->own_cpu_us / (double)l->window_acks);
	if (l->servers.disk.count && l->total == 1)
		report_real(&r, "ack_p50_over_fdatasync_p50",
			    (double)hist_percentile(&l->ack, .5) /
				    (double)hist_percentile(&l->servers.disk, .5));
	report_u64(&r, "retries", l->fleet.stats.retries);
	report_u64(&r, "reconnects", l->fleet.stats.reconnects);
	if (l->fleet.stats.rejected || l->acked < l->sent)
		report_fail(&r,
			    "not all sends succeeded: %" PRIu64 " sends, %" PRIu64
			    " responses, %" PRIu64 " rejected: %s",
			    l->sent, l->acked, l->fleet.stats.rejected, l->fleet.stats.last_error);
	if ((l->chat || l->await_delivery) && l->delivered != l->sent)
		report_fail(&r, "%" PRIu64 " messages were sent, but %" PRIu64 " were delivered",
			    l->sent, l->delivered);
	if (l->mismatches)
		report_fail(&r, "%" PRIu64 " deliveries do not match the message sent",
			    l->mismatches);
	if (l->fleet.stats.gaps)
		report_fail(&r, "%" PRIu64 " gaps in inbox sequence numbers", l->fleet.stats.gaps);
	release_load(l);
	return report_end(&r);
}

static struct load *load_new(const struct options *o)
{
	struct load *l = xcalloc(1, sizeof *l);

	l->o = o;
	l->bytes = o->bytes ? o->bytes : 256;
	return l;
}

/* Measures durable acks alone: the senders are connected and the recipients are offline. */
static int run_publish(const struct options *o, unsigned inflight, unsigned bytes)
{
	struct load *l = load_new(o);
	size_t senders = (inflight + PER_DEVICE - 1) / PER_DEVICE;
	size_t seconds = o->seconds + o->warmup_ms / 1000;
	int rv;

	if (o->connections > senders)
		senders = o->connections;
	l->bytes = bytes;
	l->n_senders = l->n_devices = senders;
	l->n_users = senders;
	if (!o->recipients)
		l->n_users += senders * (1 + seconds * SENDER_RATE_MAX / PER_RECIPIENT);
	l->depth = PER_DEVICE;
	l->total = inflight;
	rv = run_and_report(l, "publish");
	free(l);
	return rv;
}

int bench_publish(const struct options *o)
{
	static const unsigned inflights[] = { 1, 1024 }, bytes[] = { 256, 1024 };
	unsigned i, k;
	int rv = 0;

	if (o->inflight || o->bytes || o->rate)
		return run_publish(o, o->inflight ? o->inflight : 1024, o->bytes ? o->bytes : 256);
	for (i = 0; i < 2; i++)
		for (k = 0; k < 2; k++)
			rv |= run_publish(o, inflights[i], bytes[k]);
	return rv;
}

/* Each user sends to random other users, with one message in flight. */
int bench_chat(const struct options *o)
{
	struct load *l = load_new(o);
	int rv;

	l->chat = true;
	l->n_users = l->n_devices = l->n_senders = o->connections ? o->connections : 1000;
	l->depth = 1;
	l->total = (unsigned)l->n_senders;
	rv = run_and_report(l, "chat");
	free(l);
	return rv;
}

/* Each pair exchanges messages alternately: a device replies as soon as a message arrives. */
static int run_delivery(const struct options *o, unsigned pairs)
{
	struct load *l = load_new(o);
	int rv;

	l->await_delivery = true;
	l->n_users = l->n_devices = l->n_senders = 2 * pairs;
	l->depth = 1;
	l->total = pairs;
	rv = run_and_report(l, "delivery");
	free(l);
	return rv;
}

int bench_delivery(const struct options *o)
{
	int rv;

	if (o->connections)
		return run_delivery(o, (o->connections + 1) / 2);
	rv = run_delivery(o, 1);
	return run_delivery(o, 100) | rv;
}
