/* `quipu-harness messenger`: the traffic of a messenger, at rates read from standard input.
 *
 * The loop is open. Messages are due at the times of a Poisson process, and their latency counts
 * from that time even if the send window or this program delays them. Each delivery causes a
 * delivery receipt and later a read receipt. A step ends when all of them have arrived.
 *
 * The bodies are random bytes, with the lengths that libquipu's encryption gives. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/proto/message_class.h"
#include "gateway/messaging/deliver.h"
#include "services/chat/group.h"
#include "tests/harness/common/distributions.h"
#include "tests/harness/common/traffic.h"
#include "tests/harness/messenger/population.h"
#include "tools/quipu-bench/generator/bodies.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/setup.h"

#include <inttypes.h>
#include <math.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define ACCOUNTS_DEFAULT 100000
#define KEY_KIND_RATCHET 2
#define MODEL_MESSAGES 200000
#define POLL_MS 5
#define RATE_MAX 1000000
#define STEP_SENDS_MAX 20000000 /* bounds the memory of a step */
#define READ_DELAY_US 1000000	/* from a delivery to its read receipt */
#define WARMUP_US READ_DELAY_US /* so that read receipts flow throughout the measurement */
#define RECEIPT_MEMBERS_MAX 64	/* libquipu sends no receipts in larger groups */

/* Sizes in bytes, as quipu-dump shows them for messages from libquipu. */
#define CONTENT_OVERHEAD 190 /* the fields that accompany a text */
#define PAD_BLOCK 128
#define DIRECT_OVERHEAD 16 /* added by encryption, after the padding */
#define GROUP_OVERHEAD 125
#define KEY_BYTES 120 /* a direct message's key, encrypted for one device */
#define RECEIPT_BYTES 144

/* A message or a receipt. Its tag is first_tag plus its index. */
struct send {
	struct list link; /* in read_receipts until it is due; then in a backlog, if it must wait */
	struct route route;
	uint64_t tag, due_us;
	uint32_t bytes;
	uint32_t undelivered; /* online recipients that have not received it */
	enum message_class class;
};

struct online_user {
	struct fleet_device device;
	struct list backlog; /* sends that wait for room in the send window */
};

/* One offered rate. */
struct step {
	struct send **sends;
	size_t n_sends, capacity;
	uint64_t measure_us; /* messages that are due earlier belong to the warm-up */
	uint64_t messages, receipts, deliveries, unexpected;
	uint64_t outstanding; /* acks and deliveries */
	uint64_t completed;   /* likewise */
	struct hist ack, direct, group;
};

struct messenger {
	const struct options *o;
	struct population population;
	struct traffic texts;
	struct fleet fleet;
	struct online_user *online;
	struct list read_receipts; /* in order of due_us */
	struct rand rand;
	uint8_t *pool;
	struct buf keys;    /* scratch space of complete_frame() */
	uint64_t first_tag; /* of the current step */
	struct step step;
};

/* ---- Sending ----------------------------------------------------------------------------- */

static uint32_t encrypted_bytes(uint32_t text_bytes, bool to_group)
{
	uint32_t padded = ((text_bytes + CONTENT_OVERHEAD) / PAD_BLOCK + 1) * PAD_BLOCK;

	return (uint32_t)min_u64(padded + (to_group ? GROUP_OVERHEAD : DIRECT_OVERHEAD), BODY_MAX);
}

static struct send *add_send(struct messenger *m, struct route route, enum message_class class,
			     uint32_t bytes, uint64_t due_us)
{
	struct step *step = &m->step;
	struct send *s = xmalloc(sizeof *s);

	*s = (struct send){
		.route = route,
		.tag = m->first_tag + step->n_sends,
		.due_us = due_us,
		.bytes = bytes,
		/* The sender of a group message receives a copy too. */
		.undelivered = route.group ? route.group->n_online :
					     route.to < m->population.n_online,
		.class = class,
	};
	if (step->n_sends == step->capacity) {
		step->capacity = 2 * step->capacity + 1;
		step->sends = xrealloc(step->sends, step->capacity * sizeof(struct send *));
	}
	step->sends[step->n_sends++] = s;
	step->messages += class == CLASS_MESSAGE;
	step->receipts += class == CLASS_RECEIPT;
	step->outstanding += 1 + s->undelivered;
	return s;
}

/* Returns NULL if the tag is not from the current step. */
static struct send *find_send(const struct messenger *m, uint64_t tag)
{
	return tag - m->first_tag < m->step.n_sends ? m->step.sends[tag - m->first_tag] : NULL;
}

/* Adds the fields that libquipu sends, and the fleet does not. */
static void complete_frame(struct fleet_device *dev, struct wire *w)
{
	struct messenger *m = dev->fleet->arg;
	const struct send *s = find_send(m, dev->ring[w->u[W_SEQ] % DEVICE_SEND_WINDOW].tag);
	struct wire_key key = { .kind = KEY_KIND_RATCHET,
				.bytes = { bench_body(m->pool, ~s->tag), KEY_BYTES } };

	wire_set(w, W_CLASS, s->class);
	if (s->class == CLASS_MESSAGE)
		wire_set(w, W_FLAGS, CHAT_FLAG_ACCEPT);
	if (s->route.group) {
		wire_set(w, W_GEPOCH, s->route.group->epoch);
		return;
	}
	key.device = m->population.users[s->route.to].device;
	buf_clear(&m->keys);
	wire_make_array(&m->keys, 1);
	wire_make_key(&m->keys, &key);
	wire_put(w, W_KEYS, m->keys.data, m->keys.len);
	wire_set(w, W_LIST, SETUP_LIST_EPOCH);
}

/* Returns the sequence number of the device's latest unacknowledged send to `to`, or 0. */
static uint64_t predecessor(const struct fleet_device *dev, uint64_t to)
{
	for (uint64_t seq = dev->next_seq; seq-- > dev->low_seq;) {
		const struct pending_send *s = &dev->ring[seq % DEVICE_SEND_WINDOW];

		if (s->pending && s->to == to)
			return seq;
	}
	return 0;
}

static void send_backlog(struct messenger *m, struct online_user *user)
{
	while (!list_empty(&user->backlog) && device_can_send(&user->device)) {
		struct send *s = container_of(list_pop(&user->backlog), struct send, link);
		uint64_t to = s->route.group ? s->route.group->id :
					       m->population.users[s->route.to].account;

		device_send(&user->device, to, predecessor(&user->device, to),
			    bench_body(m->pool, s->tag), s->bytes, s->tag);
	}
}

static void submit(struct messenger *m, struct send *s)
{
	list_append(&m->online[s->route.from].backlog, &s->link);
	send_backlog(m, &m->online[s->route.from]);
}

/* Draws a message, and returns the size of its body. */
static uint32_t pick_message(struct messenger *m, struct route *route)
{
	*route = population_pick_route(&m->population, &m->rand);
	return encrypted_bytes(m->texts.messages[rand_below(&m->rand, m->texts.n)].len,
			       route->group);
}

static void send_message(struct messenger *m, uint64_t due_us)
{
	struct route route;
	uint32_t bytes = pick_message(m, &route);

	submit(m, add_send(m, route, CLASS_MESSAGE, bytes, due_us));
}

/* Returns the time at which the next read receipt is due, or UINT64_MAX. */
static uint64_t send_read_receipts(struct messenger *m, uint64_t now_us)
{
	while (!list_empty(&m->read_receipts)) {
		struct send *s = container_of(m->read_receipts.next, struct send, link);

		if (s->due_us > now_us)
			return s->due_us;
		list_remove(&s->link);
		submit(m, s);
	}
	return UINT64_MAX;
}

/* ---- Receiving --------------------------------------------------------------------------- */

static void record_latency(struct messenger *m, struct hist *h, const struct send *s)
{
	if (s->class == CLASS_MESSAGE && s->due_us >= m->step.measure_us)
		hist_add(h, bench_now_us() - s->due_us);
}

static void on_ack(struct fleet_device *dev, struct pending_send *pending, const struct wire *w)
{
	struct messenger *m = dev->fleet->arg;

	if (w)
		record_latency(m, &m->step.ack, find_send(m, pending->tag));
	m->step.outstanding--;
	m->step.completed++;
	send_backlog(m, container_of(dev, struct online_user, device));
}

static bool is_expected(const struct messenger *m, const struct send *s, uint32_t recipient,
			const struct wire *w)
{
	if (!s || !s->undelivered || w->b[W_BODY].n != s->bytes ||
	    memcmp(w->b[W_BODY].p, bench_body(m->pool, s->tag), s->bytes) != 0)
		return false;
	/* The set-up makes every sender a contact, so a message request is an error. */
	if (s->class == CLASS_MESSAGE && wire_u(w, W_FLAGS) & DELIVER_REQUEST)
		return false;
	return s->route.group ? wire_u(w, W_GROUP) == s->route.group->id : recipient == s->route.to;
}

static void on_deliver(struct fleet_device *dev, const struct wire *w)
{
	struct messenger *m = dev->fleet->arg;
	uint32_t recipient = (uint32_t)(container_of(dev, struct online_user, device) - m->online);
	uint64_t tag, now_us = dev->fleet->now_us;
	struct route back;
	struct send *s;

	if (!fleet_parse_tag(&m->fleet, w->b[W_MID], &tag))
		return; /* a device list or a group change */
	s = find_send(m, tag);
	if (!is_expected(m, s, recipient, w)) {
		m->step.unexpected++;
		return;
	}
	s->undelivered--;
	m->step.outstanding--;
	m->step.completed++;
	/* With a sample per recipient, a few messages to large groups would decide the p99. */
	if (!s->undelivered)
		record_latency(m, s->route.group ? &m->step.group : &m->step.direct, s);
	if (s->class != CLASS_MESSAGE || recipient == s->route.from)
		return;
	m->step.deliveries++;
	if (s->route.group && s->route.group->members.n > RECEIPT_MEMBERS_MAX)
		return;
	back = (struct route){ .from = recipient, .to = s->route.from };
	submit(m, add_send(m, back, CLASS_RECEIPT, RECEIPT_BYTES, now_us));
	list_append(&m->read_receipts,
		    &add_send(m, back, CLASS_RECEIPT, RECEIPT_BYTES, now_us + READ_DELAY_US)->link);
}

/* ---- Running the benchmark --------------------------------------------------------------- */

static bool has_failed(const struct messenger *m)
{
	return m->fleet.stats.rejected || m->fleet.stats.gaps || m->step.unexpected ||
	       m->step.n_sends > STEP_SENDS_MAX;
}

static void offer_load(struct messenger *m, double rate)
{
	uint64_t origin_us = bench_now_us();
	double next_us = 0, end_us = WARMUP_US + 1e6 * m->o->seconds; /* since origin_us */
	struct stall_detector stall = { 0 };

	m->step.measure_us = origin_us + WARMUP_US;
	while ((next_us < end_us || m->step.outstanding) && !has_failed(m) &&
	       is_progressing(m->o, &stall, m->step.completed)) {
		uint64_t now_us = bench_now_us();
		uint64_t wake_us = min_u64(send_read_receipts(m, now_us),
					   now_us + POLL_MS * 1000ull);

		while (next_us < end_us && origin_us + (uint64_t)next_us <= now_us) {
			send_message(m, origin_us + (uint64_t)next_us);
			next_us -= 1e6 / rate * log(random_unit(&m->rand));
		}
		if (next_us < end_us)
			wake_us = min_u64(wake_us, origin_us + (uint64_t)next_us);
		fleet_sleep(&m->fleet, wake_us);
		fleet_poll(&m->fleet, 0);
	}
}

static void report_failures(struct report *r, const struct messenger *m)
{
	const struct fleet_stats *stats = &m->fleet.stats;

	if (stats->rejected)
		report_fail(r, "%" PRIu64 " sends were rejected: %s", stats->rejected,
			    stats->last_error);
	else if (stats->gaps)
		report_fail(r, "%" PRIu64 " gaps in inbox sequence numbers", stats->gaps);
	else if (m->step.unexpected)
		report_fail(r, "%" PRIu64 " deliveries match no send", m->step.unexpected);
	else if (m->step.n_sends > STEP_SENDS_MAX)
		report_fail(r, "the step exceeds the limit of %u sends", STEP_SENDS_MAX);
	else if (m->step.outstanding || !m->step.messages)
		report_fail(r, "%" PRIu64 " acks and deliveries did not arrive: %s",
			    m->step.outstanding, stats->last_error);
}

/* The counts in the report include the warm-up. The latencies do not. */
static int run_step(struct messenger *m, unsigned rate)
{
	struct fleet_stats before = m->fleet.stats;
	uint64_t cpu_us = own_cpu_us();
	struct step *step = &m->step;
	struct hist delivery;
	struct report r;

	offer_load(m, rate);
	delivery = step->direct;
	hist_merge(&delivery, &step->group);
	report_init(&r, m->o, "messenger");
	report_u64(&r, "offered_per_s", rate);
	report_u64(&r, "messages", step->messages);
	report_u64(&r, "receipts", step->receipts);
	report_u64(&r, "deliveries", step->deliveries);
	report_hist(&r, "ack", &step->ack);
	report_hist(&r, "delivery", &delivery);
	report_hist(&r, "direct_delivery", &step->direct);
	report_hist(&r, "group_delivery", &step->group);
	report_u64(&r, "client_cpu_us", own_cpu_us() - cpu_us);
	report_u64(&r, "retries", m->fleet.stats.retries - before.retries);
	report_u64(&r, "reconnects", m->fleet.stats.reconnects - before.reconnects);
	report_failures(&r, m);
	for (size_t i = 0; i < step->n_sends; i++)
		free(step->sends[i]);
	free(step->sends);
	m->first_tag += step->n_sends;
	memset(step, 0, sizeof *step);
	return report_end(&r);
}

/* Keeps the connections alive until a line arrives. Returns false at the end of the input. */
static bool read_line(struct messenger *m, char *line, int size)
{
	struct pollfd input = { .fd = STDIN_FILENO, .events = POLLIN };

	while (poll(&input, 1, 0) == 0)
		fleet_poll(&m->fleet, 50);
	return fgets(line, size, stdin);
}

static int run_steps(struct messenger *m)
{
	char line[64], *end;
	int status = 0;

	setvbuf(stdin, NULL, _IONBF, 0); /* poll() cannot see buffered input */
	while (!status && read_line(m, line, sizeof line)) {
		unsigned long rate = strtoul(line, &end, 10);

		if (!rate || rate > RATE_MAX || (*end && *end != '\n')) {
			fprintf(stderr, "messenger: the rate \"%.*s\" is not from 1 to %u\n",
				(int)strcspn(line, "\n"), line, RATE_MAX);
			return 1;
		}
		status = run_step(m, (unsigned)rate);
	}
	return status;
}

static int connect_users(struct messenger *m, struct err *e)
{
	const struct population *p = &m->population;
	struct stall_detector stall = { 0 };
	unsigned most_live = 0;

	log_progress(m->o, "messenger: connecting %u devices", p->n_online);
	m->fleet.arg = m;
	m->fleet.edit_send = complete_frame;
	m->fleet.on_ack = on_ack;
	m->fleet.on_deliver = on_deliver;
	m->online = xcalloc(p->n_online, sizeof *m->online);
	for (uint32_t i = 0; i < p->n_online; i++) {
		list_init(&m->online[i].backlog);
		device_init(&m->online[i].device, &m->fleet, p->users[i].account,
			    p->users[i].device, xstrdup(p->users[i].token), i);
		device_connect(&m->online[i].device);
	}
	while (most_live < p->n_online && is_progressing(m->o, &stall, most_live)) {
		fleet_poll(&m->fleet, POLL_MS);
		most_live = (unsigned)max_u64(most_live, m->fleet.live);
	}
	if (most_live < p->n_online)
		return err_set(e, ERR_TIMEOUT, "only %u of %u devices connected: %s", m->fleet.live,
			       p->n_online, m->fleet.stats.last_error);
	return 0;
}

static void generate_population(struct messenger *m, const struct harness_options *o)
{
	rand_seeded(&m->rand, o->seed + 1ull);
	population_generate(&m->population, o->accounts ? o->accounts : ACCOUNTS_DEFAULT, o->seed);
}

static int prepare(struct messenger *m, const struct harness_options *o)
{
	uint64_t begin_us = bench_now_us();
	struct population *p = &m->population;
	struct report r;
	struct err e;

	m->o = &o->common;
	list_init(&m->read_receipts);
	m->pool = bench_pool(BODY_MAX, o->seed);
	generate_population(m, o);
	report_init(&r, m->o, "messenger setup");
	if (fleet_init(&m->fleet, m->o->gateways, m->o->window, &e) ||
	    fleet_use_tls(&m->fleet, m->o->ca, &e) || traffic_from_options(&m->texts, o, &e) ||
	    population_register(p, m->o, &e) || connect_users(m, &e))
		report_fail(&r, "%s", e.msg);
	report_u64(&r, "accounts", p->n_accounts);
	report_u64(&r, "online", p->n_online);
	report_u64(&r, "groups", p->n_groups);
	report_real(&r, "seconds", seconds_since(begin_us));
	return report_end(&r);
}

int bench_messenger(const struct harness_options *o)
{
	struct messenger *m = xcalloc(1, sizeof *m);
	int status = prepare(m, o);

	if (!status)
		status = run_steps(m);
	for (uint32_t i = 0; m->online && i < m->population.n_online; i++)
		device_release(&m->online[i].device);
	fleet_release(&m->fleet);
	population_release(&m->population);
	traffic_release(&m->texts);
	buf_release(&m->keys);
	free(m->online);
	free(m->pool);
	free(m);
	return status;
}

/* ---- The same traffic for other servers (tests/bench/compare/peerload/messenger.go) ------- */

static void print_groups(const struct population *p)
{
	for (const struct group *g = p->groups; g < p->groups + p->n_groups; g++) {
		printf("%s{\"receipts\":%s,\"online\":[", g == p->groups ? "" : ",",
		       g->members.n > RECEIPT_MEMBERS_MAX ? "false" : "true");
		for (uint32_t i = 0; i < g->n_online; i++)
			printf("%s%u", i ? "," : "", g->members.at[i]);
		puts("]}");
	}
}

/* The size of a direct message includes its key. */
static void print_messages(struct messenger *m)
{
	for (unsigned i = 0; i < MODEL_MESSAGES; i++) {
		struct route r;
		uint32_t bytes = pick_message(m, &r);

		printf("%s{\"from\":%u,\"to\":%u,\"group\":%s,\"bytes\":%u}\n", i ? "," : "",
		       r.from, r.group ? (uint32_t)(r.group - m->population.groups) : r.to,
		       r.group ? "true" : "false", r.group ? bytes : bytes + KEY_BYTES);
	}
}

int bench_messenger_model(const struct harness_options *o)
{
	struct messenger m = { 0 };
	struct err e;

	if (traffic_from_options(&m.texts, o, &e)) {
		fprintf(stderr, "model: %s\n", e.msg);
		return 1;
	}
	generate_population(&m, o);
	printf("{\"online\":%u,\"receipt_bytes\":%u,\"read_delay_us\":%u,\"groups\":[\n",
	       m.population.n_online, RECEIPT_BYTES + KEY_BYTES, READ_DELAY_US);
	print_groups(&m.population);
	puts("],\"messages\":[");
	print_messages(&m);
	puts("]}");
	population_release(&m.population);
	traffic_release(&m.texts);
	return 0;
}
