/* Compares this node's recent delays with those of its peers.
 *
 * The comparison is biased against a verdict. The node takes the delay that it reached during two
 * thirds of the window, whereas its peers report what they reached during one third. When all nodes
 * slow down together, each therefore learns of the others before its own delay counts. That
 * leaves time even for an idle peer, which measures its writes only after the node's report. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/health/delay_probe.h"
#include "consensus/health/link_health.h"
#include "consensus/runtime/hold_down.h"
#include "consensus/runtime/node_core.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define SAMPLE_MS 100
#define WINDOW_SAMPLES 24
/* After a pause of all nodes, their reports need time to arrive. */
#define CONFIRM_SAMPLES 5
#define REPORT_MS 300
/* Ratios to the delays of the peers. To recover, a node must get below half of its ratio or
 * floor. */
#define DEGRADED_RATIO 8
#define LONG_RATIO 4 /* applies from LONG_DELAY_US */
#define LONG_DELAY_US 1000000
/* Stalls that are too short for the window are a fault if they recur. */
#define STALL_US 250000
#define STALLS 3
#define STALL_PERIOD_MS 15000
#define HUNG_US 10000000 /* as in the alert QuipuDiskHung */

static const struct {
	const char *name, *text;
	uint32_t floor_us;
	enum metric degraded, delay;
} causes[] = {
#define X(id, name, floor_ms, text) { name, text, floor_ms * 1000, M_DEGRADED_##id, M_DELAY_##id },
	HEALTH_CAUSES(X)
#undef X
};

struct stall_history {
	bool ongoing;
	uint32_t length_us;	    /* of the latest stall */
	uint64_t expiry_ms[STALLS]; /* of the latest stalls, newest first */
	uint64_t pause_expiry_ms;   /* of the latest delay of half a stall */
};

struct node_health {
	struct node *node;
	struct delay_probe *probe; /* NULL on a worker */
	uint32_t window[HEALTH_OK][WINDOW_SAMPLES];
	uint64_t sample; /* number of the last one, which is the time divided by SAMPLE_MS */
	uint64_t first_sample;
	unsigned newest; /* its place in the window */
	struct stall_history stalls[HEALTH_OK];
	unsigned slow_samples;
	struct hold_down degraded;
	uint64_t report_ms;
	struct node_set reporting, degraded_nodes;
	struct health_report reports[NODE_ID_LIMIT];
};

const char *health_cause_name(enum health_cause cause)
{
	return cause == HEALTH_OK ? "ok" : causes[cause].name;
}

const char *health_cause_text(enum health_cause cause)
{
	return cause == HEALTH_OK ? "ok" : causes[cause].text;
}

const struct health_report *health_get(const struct node *n, uint64_t id)
{
	const struct node_health *h = node_modules(n)->node_health;

	return node_set_has(&h->reporting, id) ? &h->reports[id] : NULL;
}

enum health_cause health_cause_of(const struct node *n, uint64_t id)
{
	return health_get(n, id) ? health_get(n, id)->cause : HEALTH_OK;
}

static bool is_majority(const struct node *n, unsigned peers)
{
	return 2 * peers > node_set_count(*node_connected_nodes(n)) + 1;
}

/* Returns the disk operation that has taken at least min_us on node `id`, or HEALTH_OK. */
static enum health_cause hung_operation(const struct node *n, uint64_t id, uint32_t min_us)
{
	const struct health_report *report = health_get(n, id);

	if (report && report->delay_us[HEALTH_WRITE] >= min_us)
		return HEALTH_WRITE;
	return report && report->delay_us[HEALTH_READ] >= min_us ? HEALTH_READ : HEALTH_OK;
}

enum health_cause health_unready_cause(const struct node *n)
{
	enum health_cause hung = hung_operation(n, node_id(n), HUNG_US);
	unsigned working = 0, healthy = 0;

	FOREACH_NODE(id, node_connected_nodes(n)) {
		/* The lower limit allows for the age of the report if all disks hang at once. */
		if (hung_operation(n, id, HUNG_US / 2) != HEALTH_OK)
			continue;
		working++;
		healthy += health_cause_of(n, id) == HEALTH_OK;
	}
	if (hung != HEALTH_OK && working)
		return hung;
	return is_majority(n, healthy) ? health_cause_of(n, node_id(n)) : HEALTH_OK;
}

bool health_can_lead(const struct node *n, const struct raft_group_conf *conf, uint64_t id)
{
	unsigned voters = 0, usable = 0;

	for (unsigned i = 0; i < conf->n; i++) {
		uint64_t member = conf->members[i].id;

		voters += conf->members[i].voter;
		usable += conf->members[i].voter && health_cause_of(n, member) == HEALTH_OK &&
			  link_get(n, id, member) == LINK_GOOD;
	}
	return health_cause_of(n, id) == HEALTH_OK && 2 * usable > voters;
}

static uint64_t longest_delay_us(const struct node *n, uint64_t id)
{
	const struct health_report *report = health_get(n, id);
	uint64_t longest_us = 0;

	for (unsigned i = 0; report && i < HEALTH_OK; i++)
		if (i != HEALTH_BACKGROUND || report->cause == i)
			longest_us = max_u64(longest_us, report->delay_us[i]);
	return longest_us;
}

static int compare_delays(const void *a, const void *b)
{
	uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;

	return (x > y) - (x < y);
}

uint32_t health_commit_delay_us(const struct node *n, const struct raft_group_conf *conf,
				uint64_t id)
{
	static const uint32_t link_us[] = { [LINK_LOSSY] = LINK_LOSSY_DELAY_US,
					    [LINK_SILENT] = UINT32_MAX,
					    [LINK_DOWN] = UINT32_MAX };
	uint32_t delays_us[RAFT_GROUP_MEMBERS_MAX];
	unsigned voters = 0;

	for (unsigned i = 0; i < conf->n; i++) {
		uint64_t member = conf->members[i].id;

		if (conf->members[i].voter)
			delays_us[voters++] = (uint32_t)max_u64(longest_delay_us(n, member),
								link_us[link_get(n, id, member)]);
	}
	qsort(delays_us, voters, sizeof *delays_us, compare_delays);
	return (uint32_t)max_u64(delays_us[voters / 2], longest_delay_us(n, id));
}

bool health_is_impaired(const struct node *n)
{
	return link_any_poor(n) || !node_set_is_empty(node_modules(n)->node_health->degraded_nodes);
}

/* ---- Reports ----------------------------------------------------------------------------- */

static void set_cause(struct node_health *h, uint64_t id, enum health_cause cause)
{
	AN(id < NODE_ID_LIMIT);
	h->reports[id].cause = cause;
	if (cause == HEALTH_OK)
		node_set_remove(&h->degraded_nodes, id);
	else
		node_set_add(&h->degraded_nodes, id);
}

static void send_reports(struct node_health *h, uint64_t now_ms)
{
	const struct health_report *own = &h->reports[node_id(h->node)];
	struct buf *msg = node_message_begin(h->node, MSG_HEALTH);

	h->report_ms = now_ms - now_ms % SAMPLE_MS + REPORT_MS;
	buf_u8(msg, (uint8_t)own->cause);
	for (unsigned i = 0; i < HEALTH_OK; i++)
		buf_u32(msg, own->delay_us[i]);
	buf_u8(msg, own->paused);
	buf_u32(msg, own->measured_ms);
	for (uint64_t peer = 1; peer < PEER_ID_LIMIT; peer++)
		if (node_peer(h->node, peer)->connected_ms)
			node_message_send(h->node, peer);
}

static void on_report(void *arg, uint64_t peer, struct cursor *c)
{
	struct node_health *h = arg;
	struct health_report report = { .cause = cursor_u8(c) };

	for (unsigned i = 0; i < HEALTH_OK; i++)
		report.delay_us[i] = cursor_u32(c);
	report.paused = cursor_u8(c);
	report.measured_ms = cursor_u32(c);
	if (c->bad || report.cause > HEALTH_OK) {
		node_log_malformed(peer, MSG_HEALTH);
		return;
	}
	if (report.cause != health_cause_of(h->node, peer))
		log_event(report.cause == HEALTH_OK ? LOG_INFO : LOG_WARN, "peer_health",
			  "peer=%" PRIu64 " cause=%s", peer, health_cause_name(report.cause));
	h->reports[peer] = report;
	set_cause(h, peer, report.cause);
	node_set_add(&h->reporting, peer);
	/* This node's last write may be older than a slowdown of all disks. */
	if (h->probe && report.delay_us[HEALTH_WRITE] >= causes[HEALTH_WRITE].floor_us)
		delay_probe_refresh_write(h->probe);
}

/* ---- The verdict ------------------------------------------------------------------------- */

struct votes {
	unsigned healthy, voters; /* this node is a voter too */
};

/* Counts the votes of the peers that seem healthy. A peer that has started within period_ms may
 * not have measured the delay, so it abstains from a new verdict. It still confirms an old one. */
static struct votes count_votes(const struct node_health *h, const struct node_set *healthy,
				uint64_t period_ms)
{
	const struct node *n = h->node;
	struct votes votes = { .voters = node_set_count(*node_connected_nodes(n)) + 1 };

	FOREACH_NODE(id, healthy) {
		if (h->reports[id].measured_ms >= period_ms ||
		    health_cause_of(n, node_id(n)) != HEALTH_OK)
			votes.healthy++;
		else
			votes.voters--;
	}
	return votes;
}

/* Returns true if a majority of the nodes reports less than delay_us for the cause. A node that
 * only such a peer reaches has sent no report, and is assumed to be like that peer. */
static bool majority_is_below(const struct node_health *h, enum health_cause cause,
			      uint32_t delay_us)
{
	const struct node *n = h->node;
	struct node_set below = { 0 }, remote = { 0 };
	struct votes votes;

	FOREACH_NODE(id, node_connected_nodes(n))
		if (health_get(n, id) && h->reports[id].delay_us[cause] < delay_us &&
		    link_get(n, node_id(n), id) != LINK_SILENT)
			node_set_add(&below, id);
	votes = count_votes(h, &below, (uint64_t)WINDOW_SAMPLES * SAMPLE_MS);
	if (2 * votes.healthy > votes.voters)
		return true;
	FOREACH_NODE(id, &below)
		for (uint64_t other = 1; other < NODE_ID_LIMIT; other++)
			if (other != node_id(n) && link_get(n, node_id(n), other) == LINK_DOWN &&
			    link_get(n, id, other) == LINK_GOOD)
				node_set_add(&remote, other);
	return votes.healthy && 2 * votes.healthy + node_set_count(remote) > votes.voters;
}

static void track_stalls(struct node_health *h, enum health_cause cause, uint32_t delay_us,
			 uint64_t now_ms)
{
	struct health_report *own = &h->reports[node_id(h->node)];
	struct stall_history *s = &h->stalls[cause];

	if (causes[cause].floor_us > STALL_US)
		return;
	if (delay_us >= STALL_US && !s->ongoing) {
		memmove(s->expiry_ms + 1, s->expiry_ms, (STALLS - 1) * sizeof *s->expiry_ms);
		s->expiry_ms[0] = now_ms + STALL_PERIOD_MS;
	}
	s->ongoing = delay_us >= (s->ongoing ? causes[cause].floor_us : STALL_US);
	if (delay_us >= STALL_US)
		s->length_us = delay_us;
	if (delay_us >= STALL_US / 2)
		s->pause_expiry_ms = now_ms + STALL_PERIOD_MS;
	own->paused &= (uint8_t)~(1u << cause);
	own->paused |= (uint8_t)((now_ms < s->pause_expiry_ms) << cause);
}

/* Returns true if this node keeps stalling, while a majority has not even paused. */
static bool stalls_recur(const struct node_health *h, enum health_cause cause)
{
	const struct node *n = h->node;
	uint64_t now_ms = node_now_ms(n), oldest_expiry_ms = h->stalls[cause].expiry_ms[STALLS - 1];
	struct node_set steady = { 0 };
	struct votes votes;

	if (now_ms >= oldest_expiry_ms)
		return false;
	FOREACH_NODE(id, node_connected_nodes(n))
		if (health_get(n, id) && !(h->reports[id].paused & 1u << cause))
			node_set_add(&steady, id);
	votes = count_votes(h, &steady, now_ms + STALL_PERIOD_MS - oldest_expiry_ms);
	return 2 * votes.healthy > votes.voters;
}

/* Updates the node's reported delay for the cause. Returns true if it is a fault. */
static bool evaluate(struct node_health *h, enum health_cause cause)
{
	struct health_report *own = &h->reports[node_id(h->node)];
	uint32_t sorted[WINDOW_SAMPLES], sustained_us, ratio, floor_us = causes[cause].floor_us;

	memcpy(sorted, h->window[cause], sizeof sorted);
	qsort(sorted, WINDOW_SAMPLES, sizeof *sorted, compare_delays);
	if (own->delay_us[cause] < floor_us && sorted[WINDOW_SAMPLES * 2 / 3] >= floor_us)
		h->report_ms = 0; /* the peers must know before their own verdicts */
	own->delay_us[cause] = sorted[WINDOW_SAMPLES * 2 / 3];
	metric_set(causes[cause].delay, own->delay_us[cause]);
	sustained_us = sorted[WINDOW_SAMPLES / 3];
	if (stalls_recur(h, cause)) {
		own->delay_us[cause] = h->stalls[cause].length_us;
		return true;
	}
	ratio = sustained_us >= LONG_DELAY_US ? LONG_RATIO : DEGRADED_RATIO;
	if (own->cause == cause)
		return sustained_us >= floor_us / 2 &&
		       majority_is_below(h, cause, sustained_us / (ratio / 2));
	if (cause == HEALTH_BACKGROUND && !delay_probe_background_matters(h->probe))
		return false;
	return sustained_us >= floor_us && majority_is_below(h, cause, sustained_us / ratio);
}

static void change_verdict(struct node_health *h, enum health_cause cause)
{
	const struct health_report *own = &h->reports[node_id(h->node)];

	if (own->cause != HEALTH_OK)
		metric_set(causes[own->cause].degraded, 0);
	set_cause(h, node_id(h->node), cause);
	h->report_ms = 0;
	if (cause == HEALTH_OK) {
		log_event(LOG_INFO, "node_recovered", "node=%" PRIu64, node_id(h->node));
		return;
	}
	metric_set(causes[cause].degraded, 1);
	log_event(LOG_ERROR, "node_degraded", "node=%" PRIu64 " cause=%s delay_ms=%u",
		  node_id(h->node), causes[cause].name, own->delay_us[cause] / 1000);
}

static void update_verdict(struct node_health *h, uint64_t now_ms)
{
	enum health_cause cause = HEALTH_OK, current = health_cause_of(h->node, node_id(h->node));
	bool faulty;

	for (unsigned i = HEALTH_OK; i-- > 0;)
		if (evaluate(h, i))
			cause = i;
	h->slow_samples = cause == HEALTH_OK ? 0 : h->slow_samples + 1;
	faulty = h->slow_samples >= CONFIRM_SAMPLES;
	hold_down_update(&h->degraded, faulty, now_ms);
	if (faulty ? cause != current : !h->degraded.active && current != HEALTH_OK)
		change_verdict(h, faulty ? cause : HEALTH_OK);
}

/* ---- Sampling ---------------------------------------------------------------------------- */

static uint64_t next_deadline_ms(void *arg)
{
	struct node_health *h = arg;

	return min_u64((h->sample + 1) * SAMPLE_MS, delay_probe_deadline_ms(h->probe));
}

static void on_timer(void *arg, uint64_t now_ms)
{
	struct node_health *h = arg;
	uint64_t sample = now_ms / SAMPLE_MS;
	uint32_t delay_us[HEALTH_OK];

	if (now_ms < next_deadline_ms(h))
		return;
	delay_probe_timer(h->probe, h->sample ? next_deadline_ms(h) : now_ms, now_ms);
	if (sample == h->sample)
		return;
	delay_probe_sample(h->probe, delay_us);
	/* A sample that comes late also stands for those that were missed, but a single pause,
	 * which is over by now, must not fill the window. */
	for (uint64_t i = 0; i < min_u64(sample - h->sample, WINDOW_SAMPLES / 3); i++) {
		h->newest = (h->newest + 1) % WINDOW_SAMPLES;
		for (unsigned cause = 0; cause < HEALTH_OK; cause++)
			h->window[cause][h->newest] = delay_us[cause];
	}
	for (unsigned cause = 0; cause < HEALTH_OK; cause++)
		track_stalls(h, cause, delay_us[cause], now_ms);
	if (!h->sample)
		h->first_sample = sample;
	h->sample = sample;
	h->reports[node_id(h->node)].measured_ms =
		(uint32_t)min_u64((sample - h->first_sample) * SAMPLE_MS, UINT32_MAX);
	update_verdict(h, now_ms);
	if (now_ms >= h->report_ms && !node_is_detached(h->node))
		send_reports(h, now_ms);
}

static void on_peer_down(void *arg, uint64_t peer)
{
	struct node_health *h = arg;

	node_set_remove(&h->reporting, peer);
	set_cause(h, peer, HEALTH_OK);
}

static void on_close(void *arg)
{
	struct node_health *h = arg;

	free(h->probe);
	free(h);
}

struct node_health *node_health_create(struct node *n)
{
	static const struct subsystem_ops worker_ops = { .peer_down = on_peer_down,
							 .close = on_close };
	static const struct subsystem_ops node_ops = { .deadline_ms = next_deadline_ms,
						       .timer = on_timer,
						       .peer_down = on_peer_down,
						       .close = on_close };
	struct node_health *h = xcalloc(1, sizeof *h);

	h->node = n;
	node_register(n, node_is_worker(n) ? &worker_ops : &node_ops, h);
	node_register_message(n, MSG_HEALTH, on_report, h);
	if (node_is_worker(n))
		return h;
	h->probe = delay_probe_new(n);
	set_cause(h, node_id(n), HEALTH_OK);
	node_set_add(&h->reporting, node_id(n));
	return h;
}
